//! The exports of the WebAssembly module, which `page/worker.js` calls.
//!
//! Only numbers cross the boundary. The worker writes a request to the address that
//! `request_buffer` returns, calls `respond`, and reads the body at `response_address`. A panic
//! traps, and leaves its message in place of the body.

// `no_mangle` is unsafe because symbol names could collide. These names are unique in the module.
#![expect(unsafe_code)]

use std::sync::{LazyLock, Mutex, MutexGuard};
use std::{mem, panic};

use crate::playground::Playground;

static PLAYGROUND: LazyLock<Playground> = LazyLock::new(Playground::built_in);
/// The current request in UTF-8: the path, a newline, and the body.
static REQUEST: Mutex<Vec<u8>> = Mutex::new(Vec::new());
static RESPONSE: Mutex<Vec<u8>> = Mutex::new(Vec::new());

/// Installs the panic hook. Call it once, before the other functions.
#[unsafe(no_mangle)]
extern "C" fn initialize() {
    panic::set_hook(Box::new(|info| *lock(&RESPONSE) = info.to_string().into_bytes()));
}

/// Discards the last response and returns the address of a buffer for a request of `length` bytes.
#[unsafe(no_mangle)]
extern "C" fn request_buffer(length: usize) -> *mut u8 {
    lock(&RESPONSE).clear();
    let mut request = lock(&REQUEST);
    request.resize(length, 0);
    request.as_mut_ptr()
}

/// Responds to the request in the buffer and returns the HTTP status code.
#[unsafe(no_mangle)]
extern "C" fn respond() -> u16 {
    let request = mem::take(&mut *lock(&REQUEST));
    let request = String::from_utf8(request).expect("the worker sends UTF-8");
    let (path, body) = request.split_once('\n').expect("the worker sends a path and a body");
    let response = PLAYGROUND.respond(path, body);
    *lock(&RESPONSE) = response.body.into_bytes();
    response.status
}

#[unsafe(no_mangle)]
extern "C" fn response_address() -> *const u8 {
    lock(&RESPONSE).as_ptr()
}

#[unsafe(no_mangle)]
extern "C" fn response_length() -> usize {
    lock(&RESPONSE).len()
}

fn lock(buffer: &Mutex<Vec<u8>>) -> MutexGuard<'_, Vec<u8>> {
    buffer.lock().expect("panics abort, so no lock is poisoned")
}
