//! Computes the answer to a query once for each version of its scope, and shares its bytes.
//!
//! One budget covers all answers, until the last client has read them. The least recently used
//! answers make room for new ones. If that is not enough, the caller streams its own copy.
//!
//! A rendering's lock is taken before that of a body or of the entries.

use std::collections::BTreeMap;
use std::mem::replace;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::versions::Version;

/// The memory budget in bytes. A single body may take half of it.
const MAX_BYTES: usize = 16 * 1024 * 1024;

/// The maximum number of answers, which is above the number of connections that can read them.
const MAX_ANSWERS: usize = 4096;

/// The approximate size of an entry and its scope, apart from the text of the query.
const ENTRY_BYTES: usize = 1024;

/// The maximum number of unfinished bodies, each of which keeps a snapshot alive.
const MAX_RENDERINGS: usize = 8;

/// How much to render before other clients get their turn. Parts are never split.
const STEP_BYTES: usize = 8 * 1024;

/// The parts of a body, which are rendered on demand.
pub(crate) type Parts = Box<dyn Iterator<Item = Vec<u8>> + Send>;

/// The shared answers of all listeners.
pub(crate) struct Answers {
    entries: Mutex<Entries>,
    /// A permit for each free byte.
    budget: Arc<Semaphore>,
    max_body_bytes: usize,
    renderings: Arc<Semaphore>,
}

/// The answer to one query, for one version of its scope.
pub(crate) struct Answer {
    /// A hash of the body, which is cheaper to compute than the body itself.
    pub(crate) hash: u64,
    body: Mutex<Body>,
}

#[derive(Default)]
struct Entries {
    by_query: BTreeMap<String, Entry>,
    uses: u64,
}

struct Entry {
    version: Version,
    answer: Arc<Answer>,
    /// The value of [`Entries::uses`] at the latest use.
    last_use: u64,
    _memory: OwnedSemaphorePermit,
}

enum Body {
    /// Not rendered yet. A rendering belongs to the requests that wait for it, and ends with them.
    Missing(Weak<Mutex<Rendering>>),
    Shared(SharedBuffer),
    TooLarge,
}

enum Rendering {
    Running { parts: Parts, buffer: Buffer, _permit: OwnedSemaphorePermit },
    Ended(Option<Bytes>),
}

/// Bytes that count against the budget for as long as they exist.
struct Buffer {
    bytes: Vec<u8>,
    memory: OwnedSemaphorePermit,
}

#[derive(Clone)]
struct SharedBuffer(Arc<Buffer>);

/// The result of one step of a rendering.
enum Step {
    Unfinished,
    Complete,
    TooLarge,
    /// Other requests hold the budget for now.
    NoRoom,
}

impl Default for Answers {
    fn default() -> Self {
        Self::with_budget(MAX_BYTES)
    }
}

impl Answers {
    pub(crate) fn with_budget(bytes: usize) -> Self {
        Self {
            entries: Mutex::default(),
            budget: Arc::new(Semaphore::new(bytes)),
            max_body_bytes: bytes / 2,
            renderings: Arc::new(Semaphore::new(MAX_RENDERINGS)),
        }
    }

    /// Returns the answer for this version of the scope, and calls `hash` only if there is none.
    /// `query` must describe everything else that the answer depends on.
    pub(crate) fn get(
        &self,
        query: &str,
        version: &Version,
        hash: impl FnOnce() -> u64,
    ) -> Arc<Answer> {
        if let Some(answer) = self.entries.lock().get(query, version) {
            return answer;
        }
        let answer = Answer { hash: hash(), body: Mutex::new(Body::Missing(Weak::new())) };
        let answer = Arc::new(answer);
        self.entries.lock().by_query.retain(|_, entry| !entry.version.has_ended());
        // The scope repeats a part of the query.
        if let Some(memory) = self.reserve(ENTRY_BYTES + 2 * query.len()) {
            self.entries.lock().insert(query, version, &answer, memory);
        }
        answer
    }

    /// Returns the body of `answer`, or `None` if it does not fit. Calls `parts` only if no other
    /// request has done so.
    ///
    /// Each poll renders one step. All requests for the body take part, so none depends on the
    /// turns of another client. Cancel safe.
    pub(crate) async fn body(
        &self,
        answer: &Answer,
        parts: impl FnOnce() -> Parts,
    ) -> Option<Bytes> {
        let rendering = match &mut *answer.body.lock() {
            Body::Shared(buffer) => return Some(Bytes::from_owner(buffer.clone())),
            Body::TooLarge => return None,
            Body::Missing(running) => self.join_or_start(running, parts)?,
        };
        loop {
            if let Rendering::Ended(body) = self.advance(&mut rendering.lock(), answer) {
                return body.clone();
            }
            tokio::task::yield_now().await;
        }
    }

    fn join_or_start(
        &self,
        running: &mut Weak<Mutex<Rendering>>,
        parts: impl FnOnce() -> Parts,
    ) -> Option<Arc<Mutex<Rendering>>> {
        if let Some(rendering) = running.upgrade() {
            return Some(rendering);
        }
        let _permit = Arc::clone(&self.renderings).try_acquire_owned().ok()?;
        let memory = self.reserve(0).expect("no room is needed");
        let buffer = Buffer { bytes: Vec::new(), memory };
        let rendering = Rendering::Running { parts: parts(), buffer, _permit };
        let rendering = Arc::new(Mutex::new(rendering));
        *running = Arc::downgrade(&rendering);
        Some(rendering)
    }

    /// Renders one step unless the rendering has ended, and stores a final result in `answer`.
    fn advance<'a>(&self, rendering: &'a mut Rendering, answer: &Answer) -> &'a Rendering {
        // If a part panics, the other requests must not share a body that lacks it.
        *rendering = match replace(rendering, Rendering::Ended(None)) {
            Rendering::Running { mut parts, mut buffer, _permit } => {
                match self.step(&mut parts, &mut buffer) {
                    Step::Unfinished => Rendering::Running { parts, buffer, _permit },
                    Step::Complete => {
                        buffer.bytes.shrink_to_fit();
                        let buffer = SharedBuffer(Arc::new(buffer));
                        *answer.body.lock() = Body::Shared(buffer.clone());
                        Rendering::Ended(Some(Bytes::from_owner(buffer)))
                    }
                    Step::TooLarge => {
                        *answer.body.lock() = Body::TooLarge;
                        Rendering::Ended(None)
                    }
                    Step::NoRoom => Rendering::Ended(None),
                }
            }
            ended @ Rendering::Ended(_) => ended,
        };
        rendering
    }

    fn step(&self, parts: &mut Parts, buffer: &mut Buffer) -> Step {
        let end = buffer.bytes.len() + STEP_BYTES;
        while buffer.bytes.len() < end {
            let Some(part) = parts.next() else { return Step::Complete };
            if buffer.bytes.len() + part.len() > self.max_body_bytes {
                return Step::TooLarge;
            }
            let Some(memory) = self.reserve(part.len()) else { return Step::NoRoom };
            buffer.memory.merge(memory);
            buffer.bytes.extend_from_slice(&part);
        }
        Step::Unfinished
    }

    /// Takes `bytes` from the budget, and evicts answers if necessary.
    fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(bytes).ok()?;
        loop {
            if let Ok(memory) = Arc::clone(&self.budget).try_acquire_many_owned(bytes) {
                return Some(memory);
            }
            self.entries.lock().evict()?;
        }
    }
}

impl Entries {
    fn get(&mut self, query: &str, version: &Version) -> Option<Arc<Answer>> {
        let entry = self.by_query.get_mut(query).filter(|entry| entry.version.is_same(version))?;
        self.uses += 1;
        entry.last_use = self.uses;
        Some(Arc::clone(&entry.answer))
    }

    fn insert(
        &mut self,
        query: &str,
        version: &Version,
        answer: &Arc<Answer>,
        _memory: OwnedSemaphorePermit,
    ) {
        if self.by_query.len() >= MAX_ANSWERS {
            self.evict();
        }
        self.uses += 1;
        let version = version.clone();
        let entry = Entry { version, answer: Arc::clone(answer), last_use: self.uses, _memory };
        self.by_query.insert(query.to_owned(), entry);
    }

    /// Removes the least recently used entry whose memory this frees. Returns `None` if there is
    /// none.
    fn evict(&mut self) -> Option<Entry> {
        let unread = self.by_query.iter().filter(|(_, entry)| !entry.answer.has_readers());
        let (query, _) = unread.min_by_key(|(_, entry)| entry.last_use)?;
        self.by_query.remove(&query.clone())
    }
}

impl Answer {
    fn has_readers(&self) -> bool {
        let Some(body) = self.body.try_lock() else { return true };
        match &*body {
            Body::Missing(rendering) => rendering.strong_count() > 0,
            Body::Shared(SharedBuffer(buffer)) => Arc::strong_count(buffer) > 1,
            Body::TooLarge => false,
        }
    }
}

impl AsRef<[u8]> for SharedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    const BUDGET: usize = 100_000;

    /// Counts how often it has to hash and to render.
    struct Client {
        answers: Answers,
        hashes: Cell<usize>,
        renderings: Cell<usize>,
    }

    impl Client {
        fn new() -> Self {
            let answers = Answers::with_budget(BUDGET);
            Self { answers, hashes: Cell::new(0), renderings: Cell::new(0) }
        }

        async fn ask(&self, query: &str, version: &Version, kilobytes: usize) -> Option<Bytes> {
            let answer = self.answers.get(query, version, || {
                self.hashes.update(|count| count + 1);
                7
            });
            let body = self.answers.body(&answer, || {
                self.renderings.update(|count| count + 1);
                Box::new(std::iter::repeat_n(vec![b'x'; 1000], kilobytes))
            });
            body.await
        }

        fn work(&self) -> (usize, usize) {
            (self.hashes.get(), self.renderings.get())
        }
    }

    #[tokio::test]
    async fn each_query_is_computed_once_for_each_version() {
        let client = Client::new();
        for round in 1..=3 {
            let (_current, version) = Version::begin();
            let bodies = join_all((0..20).map(|_| client.ask("a", &version, 40))).await;
            let later = client.ask("a", &version, 40).await.expect("it fits");
            assert_eq!(later.len(), 40_000);
            assert!(bodies.iter().flatten().all(|body| body.as_ptr() == later.as_ptr()));
            assert_eq!(client.work(), (round, round));
        }
    }

    #[tokio::test]
    async fn slow_readers_hold_the_budget_until_they_are_done() {
        let client = Client::new();
        let (_current, version) = Version::begin();
        let first = client.ask("a", &version, 45).await.expect("it fits");
        let _second = client.ask("b", &version, 45).await.expect("it fits");
        assert_eq!(client.ask("c", &version, 45).await, None);
        let again = client.ask("a", &version, 45).await.expect("it is still shared");
        assert_eq!(again.as_ptr(), first.as_ptr());
        drop((first, again));
        assert!(client.ask("c", &version, 45).await.is_some());
    }

    #[tokio::test]
    async fn least_recently_used_answer_makes_room() {
        let client = Client::new();
        let (_current, version) = Version::begin();
        for query in ["a", "b", "a", "c", "a"] {
            client.ask(query, &version, 40).await.expect("it fits");
        }
        assert_eq!(client.work(), (3, 3));
    }

    #[tokio::test]
    async fn oversized_answer_is_tried_only_once() {
        let client = Client::new();
        let (_current, version) = Version::begin();
        for _ in 0..3 {
            assert_eq!(client.ask("a", &version, 51).await, None);
        }
        assert_eq!(client.work(), (1, 1));
    }

    #[tokio::test]
    async fn abandoned_rendering_frees_its_memory() {
        let client = Client::new();
        let (_current, version) = Version::begin();
        for _ in 0..2 * MAX_RENDERINGS {
            assert_eq!(client.ask("a", &version, 40).now_or_never(), None);
        }
        assert!(client.answers.budget.available_permits() > BUDGET - 2 * ENTRY_BYTES);
        assert!(client.ask("a", &version, 40).await.is_some());
    }

    #[test]
    fn number_of_answers_is_limited() {
        let answers = Answers::default();
        let (_current, version) = Version::begin();
        for number in 0..=MAX_ANSWERS {
            answers.get(&number.to_string(), &version, || 7);
        }
        assert_eq!(answers.entries.lock().by_query.len(), MAX_ANSWERS);
    }
}
