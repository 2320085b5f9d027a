//! The channels on which the driver receives work from the application.

use chisme_proto::{Command, Input, Sibling};
use tokio::sync::{mpsc, watch};

use super::Step;
use super::request_queue::RequestReceiver;
use super::requests::Release;

pub(crate) struct Inbox {
    pub(crate) requests: RequestReceiver,
    pub(crate) releases: mpsc::UnboundedReceiver<Release>,
    /// The other nodes on this host, which only the agent knows.
    pub(crate) siblings: Option<watch::Receiver<Vec<Sibling>>>,
}

impl Inbox {
    /// Waits for the next item on any channel. Cancel safe.
    pub(super) async fn next(&mut self) -> Step {
        tokio::select! {
            biased;
            Some(siblings) = changed(&mut self.siblings) => {
                Step::Input(Input::Command(Command::SetSiblings(siblings)))
            }
            Some(release) = self.releases.recv() => Step::Release(release),
            Some(request) = self.requests.recv() => Step::Request(request),
            else => std::future::pending().await,
        }
    }
}

/// Waits until the list of siblings changes. Returns `None` if there is no such list, or its sender
/// was dropped.
async fn changed(siblings: &mut Option<watch::Receiver<Vec<Sibling>>>) -> Option<Vec<Sibling>> {
    let receiver = siblings.as_mut()?;
    receiver.changed().await.ok()?;
    Some(receiver.borrow_and_update().clone())
}
