//! A second thread on which nodes handle inputs. It knows nothing of the world: `lookahead` chooses its work.

use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use chisme_proto::{Input, Instant};
use tracing::Dispatch;

use super::panics::{self, Cause};
use super::{Datagram, Member};

/// How often a thread looks for the next item before it sleeps. Waking it takes as long as several inputs.
const LOOKS_BEFORE_SLEEP: usize = 200;

/// A node that is lent to the second thread for one input.
pub(super) struct Loan {
    pub(super) machine: usize,
    pub(super) node: Member,
    pub(super) input: OwnedInput,
    /// The time of the input, by the clock of the machine.
    pub(super) at: Instant,
}

/// An input that can go to another thread.
pub(super) enum OwnedInput {
    Datagram(Datagram),
    Timeout,
}

impl OwnedInput {
    pub(super) fn as_input(&self) -> Input<'_> {
        match self {
            Self::Datagram(Datagram { from, bytes, .. }) => Input::Datagram { from: *from, bytes },
            Self::Timeout => Input::Timeout,
        }
    }
}

/// The second thread. It returns the nodes in the order in which it got them, and ends when this value is dropped.
pub(super) struct SecondThread {
    loans: Sender<Loan>,
    returns: Receiver<Result<Loan, Cause>>,
    lent: usize,
}

impl SecondThread {
    /// Starts the thread. Its nodes log to the subscriber of the calling thread. A panic names the run.
    pub(super) fn start(run: &str) -> Self {
        let (loans, to_handle) = mpsc::channel();
        let (handled, returns) = mpsc::channel();
        let subscriber = tracing::dispatcher::get_default(Dispatch::clone);
        let run = run.to_owned();
        thread::spawn(move || {
            let _logs = tracing::dispatcher::set_default(&subscriber);
            work(&run, &to_handle, &handled);
        });
        Self { loans, returns, lent: 0 }
    }

    /// Returns how many nodes have not been taken back.
    pub(super) const fn lent(&self) -> usize {
        self.lent
    }

    pub(super) fn lend(&mut self, loan: Loan) {
        self.lent += 1;
        // If a node has panicked, the thread has ended. `accept_return` reports that.
        _ = self.loans.send(loan);
    }

    /// Takes the next node back, if it has handled its input.
    pub(super) fn take_finished(&mut self) -> Option<Loan> {
        let returned = self.returns.try_recv().ok()?;
        Some(self.accept_return(returned))
    }

    /// Waits for the next node. Returns none if no node is lent.
    pub(super) fn wait(&mut self) -> Option<Loan> {
        if self.lent == 0 {
            return None;
        }
        let returned = receive(&self.returns).expect("the thread reports why it ends");
        Some(self.accept_return(returned))
    }

    /// Counts a returned node. If the node has panicked, repeats the panic on this thread.
    fn accept_return(&mut self, returned: Result<Loan, Cause>) -> Loan {
        self.lent -= 1;
        match returned {
            Ok(loan) => loan,
            Err(Cause::Node(what)) => panics::node(|| panic!("{what}")),
            Err(Cause::Other(what)) => panic!("{what}"),
        }
    }
}

/// Handles all loans. After a panic, reports its cause instead of the node.
fn work(run: &str, loans: &Receiver<Loan>, handled: &Sender<Result<Loan, Cause>>) {
    if let Err(cause) = panics::catch(run, || handle_all(loans, handled)) {
        _ = handled.send(Err(cause));
    }
}

fn handle_all(loans: &Receiver<Loan>, handled: &Sender<Result<Loan, Cause>>) {
    while let Some(mut loan) = receive(loans) {
        loan.node.handle_input(loan.input.as_input(), loan.at);
        if handled.send(Ok(loan)).is_err() {
            return;
        }
    }
}

/// Waits for the next item. Returns none if the other thread has ended.
fn receive<T>(items: &Receiver<T>) -> Option<T> {
    for _ in 0..LOOKS_BEFORE_SLEEP {
        if let Ok(item) = items.try_recv() {
            return Some(item);
        }
        thread::yield_now();
    }
    items.recv().ok()
}
