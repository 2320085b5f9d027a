//! Builds a [`Stream`](futures_core::Stream) from a state and an async step function.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll};

type Step<S, T> = Pin<Box<dyn Future<Output = (S, Option<T>)> + Send>>;

/// Holds either the stream's state or, while a step is running, the future that owns that state.
/// Keeping the future here makes `next` cancel safe.
pub(crate) struct StreamAdapter<S, T> {
    state: Option<S>,
    /// The in-progress step. The mutex is never locked; it only makes the adapter `Sync`.
    running: Mutex<Option<Step<S, T>>>,
    step: fn(S) -> Step<S, T>,
}

impl<S, T> StreamAdapter<S, T> {
    pub(crate) const fn new(state: S, step: fn(S) -> Step<S, T>) -> Self {
        Self { state: Some(state), running: Mutex::new(None), step }
    }

    pub(crate) async fn next(&mut self) -> Option<T> {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }

    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let running = self.running.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(state) = self.state.take() {
            *running = Some((self.step)(state));
        }
        let step = running.as_mut().expect("without a state, a step is running");
        let (state, item) = std::task::ready!(step.as_mut().poll(cx));
        (self.state, *running) = (Some(state), None);
        Poll::Ready(item)
    }
}

impl<S: fmt::Debug, T> fmt::Debug for StreamAdapter<S, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StreamAdapter").field(&self.state).finish()
    }
}
