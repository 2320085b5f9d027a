//! Non-blocking stderr output for commands that hold a lease. A blocked stderr must not delay a
//! renewal or the shutdown of a program.

use std::sync::LazyLock;
use std::sync::mpsc::{SyncSender, sync_channel};

use chisme_terminal::complain;

/// The capacity of the message queue. Messages are dropped when the queue is full.
const MAX_WAITING: usize = 64;

static MESSAGES: LazyLock<SyncSender<String>> = LazyLock::new(|| {
    let (sender, messages) = sync_channel::<String>(MAX_WAITING);
    std::thread::spawn(move || messages.iter().for_each(|message| complain(&message)));
    sender
});

/// Prints a message to stderr without blocking.
pub(super) fn notice(message: &str) {
    _ = MESSAGES.try_send(message.to_owned());
}
