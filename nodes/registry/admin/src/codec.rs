//! The bytes of commands and replies: a line of JSON for each.

use std::io;

use serde::Serialize;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};

use crate::{AdminReply, Envelope};

/// The most bytes of a command.
pub(crate) const COMMAND_LIMIT: usize = 1 << 16;

pub(crate) type Reader<'a> = &'a mut (dyn AsyncBufRead + Unpin + Send);

pub(crate) fn line(message: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok((serde_json::to_string(message)? + "\n").into())
}

/// A command from a later release becomes [`Unknown`](crate::AdminCommand::Unknown).
pub(crate) async fn read_command(reader: Reader<'_>) -> io::Result<Envelope> {
    let mut lines = reader.take(COMMAND_LIMIT as u64).lines();
    let line = lines.next_line().await?;
    let line = line.ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(serde_json::from_str(&line).unwrap_or_default())
}

/// A reply from a later release becomes a warning.
pub(crate) fn read_reply(line: String) -> AdminReply {
    serde_json::from_str(&line).unwrap_or(AdminReply::Warning(line))
}

#[cfg(test)]
mod tests;
