//! Reads, writes, closes and polls descriptors.

use std::io;
use std::time::Duration;

use chisme_faults::internal::{Escape, Event, Polled, is_simulated, system_call};
use libc::{c_int, c_void, epoll_event, iovec, msghdr, nfds_t, pollfd, socklen_t};

use super::ffi::{bytes, copy, on_socket, refuse, to_c};
use super::files::{note_close, note_write};

replace! {
    fn read(descriptor: c_int, buffer: *mut c_void, len: usize) -> isize {
        // SAFETY: `buffer` has room for `len` bytes.
        unsafe { receive(descriptor, &iovec { iov_base: buffer, iov_len: len }, 1, 0) }
    }

    fn recv(socket: c_int, buffer: *mut c_void, len: usize, flags: c_int) -> isize {
        // SAFETY: `buffer` has room for `len` bytes.
        unsafe { receive(socket, &iovec { iov_base: buffer, iov_len: len }, 1, flags) }
    }

    fn readv(descriptor: c_int, parts: *const iovec, count: c_int) -> isize {
        // SAFETY: `parts` has `count` writable buffers.
        unsafe { receive(descriptor, parts, usize::try_from(count).ok()?, 0) }
    }

    fn write(descriptor: c_int, buffer: *const c_void, len: usize) -> isize {
        // SAFETY: `buffer` has `len` bytes, which are only read.
        unsafe { send_parts(descriptor, &iovec { iov_base: buffer.cast_mut(), iov_len: len }, 1) }
    }

    fn send(socket: c_int, buffer: *const c_void, len: usize, flags: c_int) -> isize {
        // SAFETY: `buffer` has `len` bytes, which are only read.
        unsafe { send_parts(socket, &iovec { iov_base: buffer.cast_mut(), iov_len: len }, 1) }
    }

    fn writev(descriptor: c_int, parts: *const iovec, count: c_int) -> isize {
        // SAFETY: `parts` has `count` buffers.
        unsafe { send_parts(descriptor, parts, usize::try_from(count).ok()?) }
    }

    fn sendmsg(socket: c_int, message: *const msghdr, flags: c_int) -> isize {
        is_simulated(socket).then_some(())?;
        // SAFETY: `message` is valid, and so are its buffers.
        unsafe { send_parts(socket, (*message).msg_iov, (*message).msg_iovlen) }
    }

    fn recvfrom(
        socket: c_int,
        buffer: *mut c_void,
        len: usize,
        flags: c_int,
        addr: *mut c_void,
        addr_len: *mut socklen_t,
    ) -> isize {
        refuse(socket, Escape::SocketCall("recvfrom"))
    }

    fn recvmsg(socket: c_int, message: *mut msghdr, flags: c_int) -> isize {
        refuse(socket, Escape::SocketCall("recvmsg"))
    }

    fn sendto(
        socket: c_int,
        buffer: *const c_void,
        len: usize,
        flags: c_int,
        addr: *const c_void,
        addr_len: socklen_t,
    ) -> isize {
        refuse(socket, Escape::SocketCall("sendto"))
    }

    fn dup(descriptor: c_int) -> c_int {
        refuse(descriptor, Escape::SocketCall("dup"))
    }

    fn poll(entries: *mut pollfd, count: nfds_t, millis: c_int) -> c_int {
        // SAFETY: `entries` has `count` elements.
        let entries = unsafe { to_slice(entries, usize::try_from(count).ok()?) };
        refuse(entries.iter().map(|entry| entry.fd).max()?, Escape::BlockingSocket)
    }

    fn close(descriptor: c_int) -> c_int {
        if !is_simulated(descriptor) {
            note_close(descriptor);
            return None;
        }
        // Any thread may drop a socket, even after its run.
        system_call(|kernel| {
            kernel.close(descriptor);
            Ok(())
        });
        Some(0)
    }

    fn epoll_ctl(epoll: c_int, operation: c_int, target: c_int, event: *mut epoll_event) -> c_int {
        if !is_simulated(target) {
            if operation == libc::EPOLL_CTL_ADD {
                system_call(|kernel| {
                    kernel.note_registration(epoll, target);
                    Ok(())
                });
            }
            return None;
        }
        // SAFETY: Except for a removal, `event` is valid.
        let token = (operation != libc::EPOLL_CTL_DEL).then(|| unsafe { (*event).u64 });
        system_call(|kernel| kernel.register(epoll, target, token).map(|()| 0)).map(to_c)
    }

    fn epoll_wait(epoll: c_int, events: *mut epoll_event, capacity: c_int, millis: c_int) -> c_int {
        let room = usize::try_from(capacity).ok()?;
        let timeout = u64::try_from(millis).ok().map(Duration::from_millis);
        match system_call(|kernel| kernel.poll(epoll, room, timeout))? {
            Ok(Polled::Unchanged) => None,
            Ok(Polled::RealDescriptors) => {
                // SAFETY: The arguments are those of the caller.
                Some(unsafe { original::epoll_wait(epoll, events, capacity, 0) })
            }
            Ok(Polled::Events(ready)) => {
                for (index, event) in ready.iter().take(room).enumerate() {
                    // SAFETY: `events` has room for `capacity` events. Each token was registered
                    // with this epoll instance, and has not been removed.
                    unsafe { events.add(index).write(to_epoll_event(event)) };
                }
                c_int::try_from(ready.len().min(room)).ok()
            }
            Err(error) => Some(to_c(Err(error))),
        }
    }
}

/// # Safety
/// `parts` must have `count` writable buffers.
unsafe fn receive(socket: c_int, parts: *const iovec, count: usize, flags: c_int) -> Option<isize> {
    on_socket(socket, |sockets| {
        if flags & !(libc::MSG_PEEK | libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL) != 0 {
            return Err(io::ErrorKind::Unsupported.into());
        }
        // SAFETY: See above.
        let parts = unsafe { to_slice(parts, count) };
        let capacity = parts.iter().map(|part| part.iov_len).fold(0, usize::saturating_add);
        let received = match flags & libc::MSG_PEEK {
            0 => sockets.receive(socket, capacity)?,
            _ => sockets.peek(socket, capacity)?,
        };
        let mut len = 0;
        for part in parts {
            // SAFETY: See above.
            len += unsafe { copy(&received[len..], part.iov_base, part.iov_len) };
        }
        Ok(len.cast_signed())
    })
}

/// # Safety
/// `parts` must have `count` readable buffers.
unsafe fn send_parts(socket: c_int, parts: *const iovec, count: usize) -> Option<isize> {
    if !is_simulated(socket) {
        note_write(socket);
        return None;
    }
    system_call(|kernel| {
        kernel.note_send();
        Ok(())
    });
    on_socket(socket, |sockets| {
        let mut sent = 0;
        // SAFETY: See above.
        for part in unsafe { to_slice(parts, count) } {
            // SAFETY: See above.
            let part = unsafe { bytes(part.iov_base, part.iov_len) };
            match sockets.send(socket, part) {
                Ok(len) if len == part.len() => sent += len,
                Ok(len) => return Ok((sent + len).cast_signed()),
                Err(error) if sent == 0 => return Err(error),
                Err(_) => break,
            }
        }
        Ok(sent.cast_signed())
    })
}

/// # Safety
/// Unless `count` is zero, `parts` must have that many elements while the result is used.
const unsafe fn to_slice<'a, T>(parts: *const T, count: usize) -> &'a [T] {
    if count == 0 {
        return &[];
    }
    // SAFETY: See above.
    unsafe { std::slice::from_raw_parts(parts, count) }
}

fn to_epoll_event(Event { token, readiness }: &Event) -> epoll_event {
    let mut flags = 0;
    if readiness.is_readable {
        flags |= libc::EPOLLIN;
    }
    if readiness.is_writable {
        flags |= libc::EPOLLOUT;
    }
    if readiness.has_eof {
        flags |= libc::EPOLLRDHUP;
    }
    if readiness.error.is_some() {
        flags |= libc::EPOLLERR | libc::EPOLLHUP;
    }
    epoll_event { events: flags.cast_unsigned(), u64: *token }
}
