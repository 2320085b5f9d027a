//! Runs an application's seed source on a thread of its own. On the node's thread, a source that
//! blocks would keep the node from answering probes.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chisme_proto::Contact;
use tokio::sync::{mpsc, oneshot};

use super::{SeedError, SeedFuture, SeedSource};
use crate::system::thread::spawn_runtime;

type Answer = oneshot::Sender<Result<Vec<Contact>, SeedError>>;

/// The node's end of a seed source. Dropping it ends the thread, once the source returns.
pub(crate) struct Isolated {
    /// Has room for one request, so a blocked source costs no further memory.
    requests: mpsc::Sender<Answer>,
    names: Arc<Mutex<Names>>,
}

/// What the source has last said about itself.
struct Names {
    name: String,
    full_names: Vec<String>,
}

impl Isolated {
    pub(crate) fn spawn(source: Box<dyn SeedSource>) -> io::Result<Self> {
        let (requests, receiver) = mpsc::channel(1);
        // The source tells its name on its own thread, a moment later.
        let names = Names { name: "custom seed source".to_owned(), full_names: Vec::new() };
        let names = Arc::new(Mutex::new(names));
        let task = serve(source.into(), receiver, Arc::clone(&names));
        spawn_runtime("chisme-seeds", Box::pin(task), Box::new(()))?;
        Ok(Self { requests, names })
    }
}

impl SeedSource for Isolated {
    fn name(&self) -> String {
        lock(&self.names).name.clone()
    }

    fn contacts(&self) -> SeedFuture<'_> {
        Box::pin(async {
            let (answer, result) = oneshot::channel();
            // If the thread has ended, this drops `answer`.
            _ = self.requests.send(answer).await;
            result.await.unwrap_or_else(|_| Err(SeedError::Other("the source panicked".to_owned())))
        })
    }

    fn full_names(&self) -> Vec<String> {
        lock(&self.names).full_names.clone()
    }
}

async fn serve(
    source: Arc<dyn SeedSource>,
    mut requests: mpsc::Receiver<Answer>,
    names: Arc<Mutex<Names>>,
) {
    read_names(&*source, &names);
    while let Some(answer) = requests.recv().await {
        // In a task, a panic ends only this lookup.
        _ = tokio::spawn(look_up(Arc::clone(&source), answer, Arc::clone(&names))).await;
    }
}

async fn look_up(source: Arc<dyn SeedSource>, mut answer: Answer, names: Arc<Mutex<Names>>) {
    let result = tokio::select! {
        biased;
        // The node's timeout has expired, or the node has stopped.
        () = answer.closed() => return,
        result = async { source.contacts().await } => result,
    };
    read_names(&*source, &names);
    _ = answer.send(result);
}

/// Calls the source without the lock, which the node's thread takes too.
fn read_names(source: &dyn SeedSource, names: &Mutex<Names>) {
    let new = Names { name: source.name(), full_names: source.full_names() };
    *lock(names) = new;
}

fn lock(names: &Mutex<Names>) -> MutexGuard<'_, Names> {
    names.lock().unwrap_or_else(PoisonError::into_inner)
}
