//! What would affect the whole test program, or run beside the simulation.

use chisme_faults::internal::{Notice, system_call};
use libc::{c_char, c_int, c_void, pid_t, pthread_attr_t, pthread_t};

/// The signals with which a user or a CI runner ends the test program.
const ENDING_SIGNALS: [c_int; 4] = [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM];

/// The function of a thread. `pthread_exit` unwinds through it.
type Routine = unsafe extern "C-unwind" fn(*mut c_void) -> *mut c_void;

/// What a thread of a simulated process begins with.
struct Start {
    adopt: Box<dyn FnOnce() + Send>,
    routine: Routine,
    argument: *mut c_void,
}

replace! {
    fn pthread_create(
        thread: *mut pthread_t,
        attributes: *const pthread_attr_t,
        routine: Routine,
        argument: *mut c_void,
    ) -> c_int {
        let adopt = system_call(|kernel| Ok(kernel.adopt_thread()))?.ok()??;
        let start = Box::into_raw(Box::new(Start { adopt, routine, argument }));
        // SAFETY: `start` belongs to the new thread, or is freed here if there is none.
        unsafe {
            let error = original::pthread_create(thread, attributes, start_thread, start.cast());
            if error != 0 {
                drop(Box::from_raw(start));
            }
            Some(error)
        }
    }

    fn sigaction(
        signal: c_int,
        action: *const libc::sigaction,
        previous: *mut libc::sigaction,
    ) -> c_int {
        // SAFETY: `action` is null or valid.
        let handler = unsafe { action.as_ref()? }.sa_sigaction;
        if !ENDING_SIGNALS.contains(&signal) || [libc::SIG_DFL, libc::SIG_IGN].contains(&handler) {
            return None;
        }
        _ = system_call(|kernel| {
            kernel.note_signal_handler();
            Ok(())
        })?;
        // SAFETY: `previous` is null or valid. Without an action, the call only reads the handler.
        Some(unsafe { original::sigaction(signal, std::ptr::null(), previous) })
    }

    fn fork() -> pid_t {
        note(Notice::Child);
        None
    }

    fn posix_spawnp(
        child: *mut pid_t,
        file: *const c_char,
        actions: *const c_void,
        attributes: *const c_void,
        arguments: *const c_void,
        environment: *const c_void,
    ) -> c_int {
        note(Notice::Child);
        None
    }

    fn exit(status: c_int) -> ! {
        let status = system_call(|kernel| Ok(kernel.explain_exit()))?.ok()?;
        // SAFETY: The function takes any status, and does not return.
        unsafe { original::exit(status) }
    }
}

/// Notes something for the run's report, if this is a simulated process.
pub(super) fn note(notice: Notice) {
    system_call(|kernel| {
        kernel.note(notice);
        Ok(())
    });
}

/// # Safety
/// `start` must be a boxed [`Start`], whose routine accepts its argument.
unsafe extern "C-unwind" fn start_thread(start: *mut c_void) -> *mut c_void {
    // SAFETY: See above.
    let Start { adopt, routine, argument } = *unsafe { Box::from_raw(start.cast::<Start>()) };
    adopt();
    // SAFETY: See above. This frame has nothing left to drop, so `pthread_exit` may skip it.
    unsafe { routine(argument) }
}
