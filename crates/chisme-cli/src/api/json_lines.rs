//! A connection that carries one JSON value per line, in both directions.

use std::io;

use futures_util::StreamExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_util::codec::{FramedRead, LinesCodec};

const MAX_LINE_BYTES: usize = 4096;

pub(crate) struct JsonLines<S>(FramedRead<S, LinesCodec>);

impl<S: AsyncRead + AsyncWrite + Unpin> JsonLines<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self(FramedRead::new(stream, LinesCodec::new_with_max_length(MAX_LINE_BYTES)))
    }

    /// Returns the next value, or `None` once the peer has closed the connection. Cancel safe.
    pub(crate) async fn read<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let Some(line) = self.0.next().await else { return Ok(None) };
        let line = line.map_err(io::Error::other)?;
        Ok(Some(serde_json::from_str(&line)?))
    }

    pub(crate) async fn write(&mut self, value: &impl Serialize) -> io::Result<()> {
        let mut line = serde_json::to_vec(value)?;
        line.push(b'\n');
        self.0.get_mut().write_all(&line).await
    }
}
