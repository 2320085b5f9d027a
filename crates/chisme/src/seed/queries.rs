//! Runs the queries for one seed name in parallel, and merges their results.
//!
//! A lookup does not wait for its slowest query. That query continues in the background, and later
//! lookups of the name use its result until they have a newer one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use chisme_proto::MAX_SEEDS;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout_at};

use super::SeedError;
#[cfg(feature = "dns")]
use super::dns::{RecordType, Servers};
use super::lookup::{GATHER_TIMEOUT, GRACE};
use crate::system::BoxFuture;

pub(super) type Answer<T> = Result<Vec<T>, SeedError>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    #[cfg(feature = "dns")]
    Dns(Servers, RecordType),
    System,
}

impl Source {
    /// Returns whether the source only stands in while the others have no records.
    const fn is_spare(self) -> bool {
        match self {
            #[cfg(feature = "dns")]
            Self::Dns(servers, _) => matches!(servers, Servers::Spare(_)),
            Self::System => false,
        }
    }
}

/// The queries that were still running when their lookup returned, for up to [`MAX_SEEDS`] names.
#[derive(Debug)]
pub(super) struct SeedQueries<T>(Mutex<BTreeMap<String, Queries<T>>>);

/// The queries for one name, at most one per source.
#[derive(Debug)]
struct Queries<T> {
    tasks: JoinSet<(Source, Answer<T>)>,
    running: BTreeSet<Source>,
    /// The latest answer of each source.
    answers: BTreeMap<Source, Answer<T>>,
}

/// Hands the running queries back when a lookup returns or is cancelled.
struct Lookup<'a, T> {
    owner: &'a SeedQueries<T>,
    name: &'a str,
    queries: Queries<T>,
}

impl<T> Drop for Lookup<'_, T> {
    fn drop(&mut self) {
        self.owner.keep(self.name, std::mem::replace(&mut self.queries, Queries::new()));
    }
}

impl<T: Clone + PartialEq + Send + 'static> SeedQueries<T> {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Runs `query` for each source, and returns the records that they have found. Cancel safe.
    pub(super) async fn look_up(
        &self,
        name: &str,
        sources: &[Source],
        query: impl Fn(Source) -> BoxFuture<'static, Answer<T>>,
    ) -> Answer<T> {
        let queries = self.late().remove(name).unwrap_or_else(Queries::new);
        let mut lookup = Lookup { owner: self, name, queries };
        let queries = &mut lookup.queries;
        while let Some(ended) = queries.tasks.try_join_next() {
            queries.record(ended);
        }
        let mut from_earlier_lookup = queries.running.clone();
        for &source in sources {
            queries.start(source, query(source));
        }
        let mut deadline = Instant::now() + GATHER_TIMEOUT;
        loop {
            if queries.is_decided() {
                // Cancel the queries to the spare servers, whose answers would be ignored.
                return std::mem::replace(queries, Queries::new()).merge(sources);
            }
            if queries.may_end() {
                deadline = deadline.min(Instant::now() + GRACE);
            }
            let Ok(Some(ended)) = timeout_at(deadline, queries.tasks.join_next()).await else {
                break;
            };
            let Some(source) = queries.record(ended) else { break };
            // Retry a failed query from an earlier lookup, because its error may be stale.
            if from_earlier_lookup.remove(&source) && queries.answers[&source].is_err() {
                queries.start(source, query(source));
            }
        }
        queries.merge(sources)
    }
}

impl<T> SeedQueries<T> {
    fn keep(&self, name: &str, mut queries: Queries<T>) {
        if queries.running.is_empty() {
            return;
        }
        queries.answers.retain(|source, _| queries.running.contains(source));
        let mut late = self.late();
        if late.len() >= MAX_SEEDS {
            late.pop_first();
        }
        late.insert(name.to_owned(), queries);
    }

    fn late(&self) -> MutexGuard<'_, BTreeMap<String, Queries<T>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Queries<T> {
    fn new() -> Self {
        Self { tasks: JoinSet::new(), running: BTreeSet::new(), answers: BTreeMap::new() }
    }
}

impl<T: Clone + PartialEq + Send + 'static> Queries<T> {
    fn start(&mut self, source: Source, query: BoxFuture<'static, Answer<T>>) {
        if self.running.insert(source) {
            self.tasks.spawn(async move { (source, query.await) });
        }
    }

    fn record(&mut self, ended: Result<(Source, Answer<T>), JoinError>) -> Option<Source> {
        let Ok((source, answer)) = ended else {
            // An earlier lookup's runtime has shut down and cancelled the queries, so start over.
            *self = Self::new();
            return None;
        };
        self.running.remove(&source);
        self.answers.insert(source, answer);
        Some(source)
    }

    /// Returns whether all sources but the spares have answered, and have found records.
    fn is_decided(&self) -> bool {
        let has_records =
            self.answers.iter().any(|(one, answer)| !one.is_spare() && answer.is_ok());
        has_records && self.running.iter().all(|one| one.is_spare())
    }

    /// Returns whether there are records, or an earlier answer for each query that must answer.
    fn may_end(&self) -> bool {
        if self.answers.values().any(Result::is_ok) {
            return true;
        }
        self.running.iter().all(|one| one.is_spare() || self.error(*one) != SeedError::Timeout)
    }

    fn merge(&self, sources: &[Source]) -> Answer<T> {
        let mut found = self.records_from(|source| !source.is_spare());
        if found.is_empty() {
            found = self.records_from(Source::is_spare);
        }
        if !found.is_empty() {
            return Ok(found);
        }
        // Prefer DNS errors, because the system resolver does not reveal whether the name exists.
        let deciding = sources.iter().filter(|one| !one.is_spare() && **one != Source::System);
        let dns_error = deciding.map(|source| self.error(*source)).max_by_key(SeedError::severity);
        Err(dns_error.unwrap_or_else(|| self.error(Source::System)))
    }

    fn records_from(&self, is_wanted: fn(Source) -> bool) -> Vec<T> {
        let mut found = Vec::new();
        for (_, answer) in self.answers.iter().filter(|(source, _)| is_wanted(**source)) {
            for record in answer.iter().flatten() {
                if !found.contains(record) {
                    found.push(record.clone());
                }
            }
        }
        found
    }

    fn error(&self, source: Source) -> SeedError {
        match self.answers.get(&source) {
            Some(Err(error)) => error.clone(),
            Some(Ok(_)) => SeedError::NoData,
            None => SeedError::Timeout,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;

    async fn look_up_slowly(queries: &SeedQueries<u8>, answer: &Answer<u8>) -> Answer<u8> {
        let lookup = queries.look_up("slow.test", &[Source::System], |_| {
            let answer = answer.clone();
            Box::pin(async move {
                sleep(Duration::from_secs(20)).await;
                answer
            })
        });
        lookup.await
    }

    #[tokio::test(start_paused = true)]
    async fn late_answer_is_used_until_there_is_a_newer_one() {
        for late in [Ok(vec![1]), Err(SeedError::NoSuchName)] {
            let queries = SeedQueries::new();
            let newer = Ok(vec![2]);
            assert_eq!(look_up_slowly(&queries, &late).await, Err(SeedError::Timeout));
            sleep(Duration::from_secs(20)).await;
            assert_eq!(look_up_slowly(&queries, &newer).await, late);
            assert_eq!(look_up_slowly(&queries, &newer).await, late);
            sleep(Duration::from_secs(20)).await;
            assert_eq!(look_up_slowly(&queries, &newer).await, newer);
        }
    }
}
