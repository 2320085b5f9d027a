//! The deadline of a leader's program, and the channel on which `chisme run` extends it.
//!
//! The supervisor enforces the deadline, so the program stops on time even if `chisme run` hangs.
//! The channel is a socket pair, one end of which is the supervisor's standard input. The first
//! message carries the real standard input, which the supervisor passes on to the program. In the
//! other direction, the supervisor reports the program's PID, that the term has ended before the
//! program did, and that all of the program's processes are gone.

use std::io::{self, ErrorKind, IoSlice, IoSliceMut, Read, Write, stdin};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use chisme::internal::uptime;
use parking_lot::Mutex;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recv, recvmsg, sendmsg,
};
use rustix::process::Pid;

/// The maximum time that the supervisor waits before rechecking the clock.
///
/// A single long wait could overshoot the deadline, because timers stop while the host is
/// suspended, whereas the leader's lease continues to run out.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A [`Deadline`] with each of its two fields encoded as a little-endian number of nanoseconds.
type Message = [[u8; 8]; 2];

/// A message from the supervisor: the program's PID in little-endian byte order, or one of the
/// following constants, which are not valid PIDs.
type Report = [u8; 4];

/// Reports that the term ended before the program exited, or before it could start.
const STOPPED: Report = 0_i32.to_le_bytes();

/// Reports that the program and all of its processes are gone.
const CLEANED_UP: Report = (-1_i32).to_le_bytes();

/// The supervisor sends each kind of report at most once.
const MAX_REPORTS: usize = 3;

/// When a leader's program has to stop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    /// The [`uptime`] at which the program gets SIGTERM.
    pub(crate) term_ends: Duration,
    /// The grace period between SIGTERM and SIGKILL.
    pub(crate) stop_time: Duration,
}

impl Deadline {
    /// Returns the time until the term ends.
    pub(crate) fn time_left(self) -> Duration {
        self.term_ends.saturating_sub(uptime())
    }

    /// Returns the remaining grace period before SIGKILL, which is the full `stop_time` if the term
    /// has not ended yet.
    pub(crate) fn time_to_stop(self) -> Duration {
        (self.term_ends + self.stop_time).saturating_sub(uptime()).min(self.stop_time)
    }

    fn to_message(self) -> Message {
        let times = [self.term_ends, self.stop_time];
        times.map(|time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).to_le_bytes())
    }

    fn from_message(message: Message) -> Self {
        let [term_ends, stop_time] = message.map(u64::from_le_bytes).map(Duration::from_nanos);
        Self { term_ends, stop_time }
    }
}

/// The sending half of the channel, held by `chisme run`. Dropping it ends the term.
pub(crate) struct DeadlineSender(UnixStream);

impl DeadlineSender {
    /// Opens a channel and sends the first deadline. Also returns the other end, to be used as the
    /// supervisor's standard input.
    pub(crate) fn open(first: Deadline) -> io::Result<(Self, OwnedFd)> {
        let (ours, theirs) = UnixStream::pair()?;
        let stdin = stdin();
        let descriptors = [stdin.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        let message = first.to_message();
        sendmsg(&ours, &[IoSlice::new(message.as_flattened())], &mut control, SendFlags::empty())?;
        // Use non-blocking I/O so that a frozen supervisor cannot block `chisme run`.
        ours.set_nonblocking(true)?;
        Ok((Self(ours), theirs.into()))
    }

    /// Extends the deadline. If the write fails, the old deadline stays in effect.
    pub(crate) fn extend(&self, deadline: Deadline) {
        _ = (&self.0).write(deadline.to_message().as_flattened());
    }

    /// Makes the supervisor stop the program now.
    pub(crate) fn end_term(&self) {
        _ = self.0.shutdown(Shutdown::Write);
    }

    /// Returns whether the supervisor stopped the program because its term ended.
    pub(crate) fn has_stopped_program(&self) -> bool {
        self.reports().contains(&STOPPED)
    }

    /// Returns the program's PID, which is also the ID of its own process group if it has one.
    ///
    /// Returns `None` before the program has started, and after the supervisor has cleaned up,
    /// because the PID may then belong to an unrelated process.
    pub(crate) fn group_to_clean_up(&self) -> Option<Pid> {
        let reports = self.reports();
        if reports.contains(&CLEANED_UP) {
            return None;
        }
        Pid::from_raw(i32::from_le_bytes(*reports.first()?))
    }

    /// Returns the reports received so far, without blocking. Only peeks at them, so that later
    /// calls see the same reports.
    fn reports(&self) -> Vec<Report> {
        let mut bytes = [0; MAX_REPORTS * size_of::<Report>()];
        let Ok((length, _)) = recv(&self.0, &mut bytes, RecvFlags::PEEK) else { return Vec::new() };
        bytes[..length].as_chunks().0.to_vec()
    }
}

/// The receiving half of the channel, held by the supervisor.
pub(crate) struct DeadlineReceiver {
    socket: UnixStream,
    deadline: Mutex<Deadline>,
}

impl DeadlineReceiver {
    /// Creates the receiver from this process's standard input. Also returns the file descriptor to
    /// use as the supervised program's standard input.
    pub(crate) fn from_stdin() -> io::Result<(Self, OwnedFd)> {
        let socket = UnixStream::from(stdin().as_fd().try_clone_to_owned()?);
        let mut message = Message::default();
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut buffers = [IoSliceMut::new(message.as_flattened_mut())];
        recvmsg(&socket, &mut buffers, &mut control, RecvFlags::empty())?;
        let Some(RecvAncillaryMessage::ScmRights(mut descriptors)) = control.drain().next() else {
            return Err(ErrorKind::InvalidData.into());
        };
        let program_input = descriptors.next().ok_or(ErrorKind::InvalidData)?;
        fcntl_setfd(&program_input, FdFlags::CLOEXEC)?;
        let deadline = Mutex::new(Deadline::from_message(message));
        Ok((Self { socket, deadline }, program_input))
    }

    pub(crate) fn deadline(&self) -> Deadline {
        *self.deadline.lock()
    }

    /// Blocks until the deadline has passed, or `chisme run` has ended the term or exited.
    pub(crate) fn wait_for_end_of_term(&self) {
        loop {
            // Read any new deadlines before checking for expiry, because the term may have been
            // extended while this process was frozen.
            let wait = self.deadline().time_left();
            match self.receive(wait.clamp(Duration::from_millis(1), CLOCK_CHECK_INTERVAL)) {
                Ok(deadline) => *self.deadline.lock() = deadline,
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) =>
                {
                    if self.deadline().time_left().is_zero() {
                        return;
                    }
                }
                Err(_) => {
                    let mut deadline = self.deadline.lock();
                    deadline.term_ends = deadline.term_ends.min(uptime());
                    return;
                }
            }
        }
    }

    /// Blocks until the end of the grace period that follows the term.
    pub(crate) fn wait_for_stop_time(&self) {
        while !self.deadline().time_to_stop().is_zero() {
            std::thread::sleep(self.deadline().time_to_stop().min(CLOCK_CHECK_INTERVAL));
        }
    }

    /// Tells `chisme run` the PID of the program that has just started.
    pub(crate) fn report_start(&self, program: Pid) {
        _ = (&self.socket).write(&program.as_raw_pid().to_le_bytes());
    }

    /// Tells `chisme run` that the term has ended, so the program is being stopped or will not
    /// start.
    pub(crate) fn report_stop(&self) {
        _ = (&self.socket).write(&STOPPED);
    }

    /// Tells `chisme run` that the program and all of its processes are gone.
    pub(crate) fn report_cleanup(&self) {
        _ = (&self.socket).write(&CLEANED_UP);
    }

    fn receive(&self, timeout: Duration) -> io::Result<Deadline> {
        let mut message = Message::default();
        self.socket.set_read_timeout(Some(timeout))?;
        (&self.socket).read_exact(message.as_flattened_mut())?;
        Ok(Deadline::from_message(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_is_cleaned_up_only_until_the_supervisor_has_done_so() {
        let (ours, socket) = UnixStream::pair().expect("a socket pair");
        ours.set_nonblocking(true).expect("a valid socket");
        let run = DeadlineSender(ours);
        let deadline = Deadline { term_ends: Duration::ZERO, stop_time: Duration::ZERO };
        let supervisor = DeadlineReceiver { socket, deadline: Mutex::new(deadline) };
        let program = Pid::from_raw(4711).expect("not zero");
        assert_eq!(run.group_to_clean_up(), None);

        supervisor.report_start(program);
        supervisor.report_stop();
        assert_eq!(run.group_to_clean_up(), Some(program));

        supervisor.report_cleanup();
        assert_eq!(run.group_to_clean_up(), None);
        assert!(run.has_stopped_program());
    }
}
