//! A blocking connection to the server, for the bridge's own statements.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use postgres_protocol::message::backend::{DataRowBody, ErrorResponseBody, Message};
use postgres_protocol::message::frontend;

pub(super) struct Control {
    stream: UnixStream,
    received: BytesMut,
}

impl Control {
    pub(super) fn connect(socket: &Path, user: &str, database: &str) -> io::Result<Self> {
        let mut control = Self { stream: UnixStream::connect(socket)?, received: BytesMut::new() };
        let mut request = BytesMut::new();
        frontend::startup_message([("user", user), ("database", database)], &mut request)?;
        control.exchange(&request)?;
        Ok(control)
    }

    /// Runs statements, and returns the first column of their rows.
    pub(super) fn query(&mut self, sql: &str) -> io::Result<Vec<String>> {
        let mut request = BytesMut::new();
        frontend::query(sql, &mut request)?;
        self.exchange(&request)
    }

    fn exchange(&mut self, request: &[u8]) -> io::Result<Vec<String>> {
        self.stream.write_all(request)?;
        let mut values = Vec::new();
        loop {
            match Message::parse(&mut self.received)? {
                Some(Message::DataRow(row)) => values.push(first_column(&row)?),
                Some(Message::ErrorResponse(error)) => return Err(to_error(&error)?),
                Some(Message::ReadyForQuery(_)) => return Ok(values),
                Some(Message::CopyInResponse(_)) => {
                    return Err(io::Error::other("COPY needs psql: use `pg_dump --inserts`"));
                }
                Some(_) => {}
                None => self.receive()?,
            }
        }
    }

    fn receive(&mut self) -> io::Result<()> {
        let mut buffer = [0; 4_096];
        match self.stream.read(&mut buffer) {
            Ok(0) => return Err(io::Error::other("the server has closed the connection")),
            Ok(len) => self.received.extend_from_slice(&buffer[..len]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

pub(super) fn first_column(row: &DataRowBody) -> io::Result<String> {
    let range = row.ranges().next()?.flatten().unwrap_or_default();
    Ok(String::from_utf8_lossy(&row.buffer()[range]).into_owned())
}

fn to_error(error: &ErrorResponseBody) -> io::Result<io::Error> {
    let message = error.fields().find(|field| Ok(field.type_() == b'M'))?;
    let text = message.as_ref().map_or(&[][..], |field| field.value_bytes());
    Ok(io::Error::other(String::from_utf8_lossy(text)))
}
