//! Linux features that keep an idle agent asleep: inotify and pidfd. Where they are missing, the callers poll.

pub(crate) use sys::{DirWatch, exit_of};

#[cfg(target_os = "linux")]
mod sys {
    use std::io;
    use std::mem::MaybeUninit;
    use std::os::fd::OwnedFd;
    use std::path::Path;

    use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
    use rustix::process::{Pid, PidfdFlags, pidfd_open};
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    /// The maximum number of events that are discarded at once: the default length of the kernel's queue.
    const MAX_EVENTS: usize = 16_384;

    /// Reports when entries of directories are created, written, renamed or removed.
    pub(crate) struct DirWatch(AsyncFd<OwnedFd>);

    impl DirWatch {
        /// Fails if the user has reached `fs.inotify.max_user_instances`.
        pub(crate) fn new() -> io::Result<Self> {
            let fd = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?;
            Ok(Self(register(fd)?))
        }

        /// Watches a directory until it is removed. Adding it again changes nothing.
        pub(crate) fn add(&self, dir: &Path) -> io::Result<()> {
            let entries = WatchFlags::CREATE
                | WatchFlags::CLOSE_WRITE
                | WatchFlags::DELETE
                | WatchFlags::MOVE;
            let itself = WatchFlags::DELETE_SELF | WatchFlags::MOVE_SELF;
            inotify::add_watch(&self.0, dir, entries | itself)?;
            Ok(())
        }

        /// Waits for an event, and discards those that have arrived. Ignores entries for which `is_relevant` returns false.
        /// Cancel safe.
        pub(crate) async fn changed(&self, is_relevant: fn(&str) -> bool) {
            while let Ok(mut ready) = self.0.readable().await {
                let mut buffer = [MaybeUninit::uninit(); 4_096];
                let mut events = inotify::Reader::new(&self.0, &mut buffer);
                let mut has_changed = false;
                for _ in 0..MAX_EVENTS {
                    let Ok(event) = events.next() else {
                        ready.clear_ready();
                        break;
                    };
                    // Events about the directory itself, and an overflow of the queue, have no name.
                    let name = event.file_name().map(|name| name.to_string_lossy());
                    has_changed |= name.is_none_or(|name| is_relevant(&name));
                }
                if has_changed {
                    return;
                }
            }
        }
    }

    /// Waits until a process has exited.
    ///
    /// # Errors
    /// At once, if the process does not exist or cannot be watched.
    pub(crate) async fn exit_of(process: Pid) -> io::Result<()> {
        let pidfd = register(pidfd_open(process, PidfdFlags::empty())?)?;
        pidfd.readable().await.map(drop)
    }

    /// Registers a file descriptor with the runtime.
    #[allow(
        deprecated,
        reason = "the replacement is unsafe, and ownership already keeps the descriptor open"
    )]
    fn register(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
        AsyncFd::with_interest(fd, Interest::READABLE)
    }
}

#[cfg(not(target_os = "linux"))]
mod sys {
    use std::io::{self, ErrorKind};
    use std::path::Path;

    use rustix::process::Pid;

    pub(crate) enum DirWatch {}

    impl DirWatch {
        pub(crate) fn new() -> io::Result<Self> {
            Err(ErrorKind::Unsupported.into())
        }

        pub(crate) fn add(&self, _dir: &Path) -> io::Result<()> {
            match *self {}
        }

        pub(crate) async fn changed(&self, _is_relevant: fn(&str) -> bool) {
            match *self {}
        }
    }

    pub(crate) async fn exit_of(_process: Pid) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }
}
