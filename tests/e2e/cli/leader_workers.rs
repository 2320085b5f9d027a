//! `chisme run --leader` stops a program's workers even if their parent outlives SIGKILL.

/// Linux only, because the tests use ptrace.
#[cfg(target_os = "linux")]
mod linux {
    use std::fs::{self, File};
    use std::process::Command;

    use rustix::process::Signal;
    use tempfile::TempDir;

    use crate::harness::http::agent;
    use crate::harness::system::find_program;
    use crate::harness::wait::until_some;
    use crate::harness::{Agent, Loopback, Program, cli, temp_dir, until};

    /// A program whose grandchild, in another session, holds a file lock. All ignore SIGTERM.
    const PROGRAM: &str = "
import ctypes, fcntl, os, signal, sys, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
os.chdir(sys.argv[1])
PR_SET_PTRACER, ANY = 0x59616d61, ctypes.c_long(-1)
ctypes.CDLL(None).prctl(PR_SET_PTRACER, ANY, 0, 0, 0)
pids = {'program': os.getpid(), 'supervisor': os.getppid()}
if os.fork() == 0:
    os.setsid()
    if os.fork() == 0:
        lock = open('lock', 'w')
        fcntl.flock(lock, fcntl.LOCK_EX)
        with open('pid', 'w') as file:
            file.write(str(pids[sys.argv[2]]))
time.sleep(600)
";

    /// Holds a process at the start of its exit, as a hung disk does, until the tracer is killed.
    const TRACER: &str = "
import ctypes, os, sys, time
CONT, SEIZE, TRACE_EXIT, EVENT_EXIT = 7, 0x4206, 0x40, 6
ptrace, pid = ctypes.CDLL(None).ptrace, int(sys.argv[1])
assert ptrace(SEIZE, pid, None, ctypes.c_long(TRACE_EXIT)) == 0
print('attached', flush=True)
while os.waitpid(pid, 0)[1] >> 16 != EVENT_EXIT:
    ptrace(CONT, pid, None, None)
time.sleep(600)
";

    const NOT_STOPPED: &str = "the program has not stopped";

    struct Leader {
        tracer: Program,
        command: Program,
        agent: Agent,
        dir: TempDir,
        _loopback: Loopback,
    }

    impl Leader {
        /// Starts a leader whose `program` or `supervisor` will survive SIGKILL.
        fn start(survivor: &str) -> Self {
            let python = find_program(&["python3"]);
            let loopback = Loopback::new();
            let (agent, _) = agent(&loopback, 1, &[]);
            let dir = temp_dir();
            let run =
                "run --leader job --allow-split-brain --lease 4s --stop-timeout 1s -- python3 -c";
            let mut arguments: Vec<&str> = run.split(' ').collect();
            arguments.extend([PROGRAM, dir.path().to_str().expect("valid UTF-8"), survivor]);
            let command = cli::start(agent.dir(), &arguments);
            let pid = until_some("the worker runs", || {
                fs::read_to_string(dir.path().join("pid")).ok().filter(|pid| !pid.is_empty())
            });
            let tracer = Program::start(Command::new(python).args(["-c", TRACER, &pid]));
            tracer.expect("attached");
            Self { tracer, command, agent, dir, _loopback: loopback }
        }

        #[track_caller]
        fn expect_only_the_parent_to_survive(&self) {
            let lock = File::open(self.dir.path().join("lock")).expect("open the file");
            until("the worker has stopped", || lock.try_lock().is_ok());
            self.command.expect(NOT_STOPPED);
            let lines = self.command.lines();
            assert!(lines.last().is_some_and(|line| line.contains(NOT_STOPPED)), "{lines:?}");
        }
    }

    #[test]
    #[ignore = "needs python3"]
    fn workers_are_killed_and_a_surviving_parent_is_reported() {
        let mut leader = Leader::start("program");
        leader.agent.kill();
        leader.expect_only_the_parent_to_survive();
        leader.tracer.signal(Signal::KILL);
        leader.command.expect("lost leadership and stopped the program");
    }

    #[test]
    #[ignore = "needs python3"]
    fn supervisor_kills_the_workers_while_the_command_is_frozen() {
        let leader = Leader::start("program");
        leader.command.signal(Signal::STOP);
        leader.expect_only_the_parent_to_survive();
    }

    #[test]
    #[ignore = "needs root and python3"]
    fn surviving_supervisor_is_reported_and_does_not_block_termination() {
        let mut leader = Leader::start("supervisor");
        leader.agent.kill();
        leader.expect_only_the_parent_to_survive();
        leader.command.signal(Signal::TERM);
        assert_eq!(leader.command.expect_end(), Some(1));
    }

    #[test]
    #[ignore = "needs python3"]
    fn command_fails_if_a_process_survives_its_termination() {
        let mut leader = Leader::start("program");
        leader.command.signal(Signal::TERM);
        leader.expect_only_the_parent_to_survive();
        assert_eq!(leader.command.expect_end(), Some(1));
    }
}
