//! The bytes of commands and replies.

pub(crate) mod legacy;

use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};

use crate::{AdminCommand, AdminReply, Envelope};

/// The most bytes of a command.
pub(crate) const COMMAND_LIMIT: usize = 1 << 16;

pub(crate) type Reader<'a> = &'a mut (dyn AsyncBufRead + Unpin + Send);

/// The encoding of commands and replies. The path of the socket or file decides which one applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Codec {
    Json,
    Legacy,
}

impl Codec {
    pub(crate) fn write_command(self, envelope: &Envelope) -> io::Result<Vec<u8>> {
        match self {
            Self::Json => Ok((serde_json::to_string(envelope)? + "\n").into()),
            Self::Legacy => legacy::write_command(&envelope.command),
        }
    }

    pub(crate) async fn read_command(self, reader: Reader<'_>) -> io::Result<Envelope> {
        if let Some(frame) = legacy::read_frame(self, reader, COMMAND_LIMIT).await? {
            return Ok(legacy::read_token_command(&frame).into());
        }
        let mut lines = reader.take(COMMAND_LIMIT as u64).lines();
        let line = lines.next_line().await?;
        let line = line.ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(match self {
            Self::Json => serde_json::from_str(&line).unwrap_or_default(),
            Self::Legacy => legacy::read_command(&line).unwrap_or_default().into(),
        })
    }

    pub(crate) fn write_reply(self, to: &AdminCommand, reply: &AdminReply) -> io::Result<Vec<u8>> {
        match self {
            Self::Json => Ok((serde_json::to_string(reply)? + "\n").into()),
            Self::Legacy => legacy::write_reply(to, reply),
        }
    }

    /// Decodes a reply. An unknown one, from a later release, becomes a warning.
    pub(crate) fn read_reply(self, to: &AdminCommand, line: String) -> Option<AdminReply> {
        let reply = match self {
            Self::Json => serde_json::from_str(&line).ok(),
            Self::Legacy if legacy::NO_REPLIES.contains(&&*line) => return None,
            Self::Legacy => legacy::read_reply(to, &line),
        };
        Some(reply.unwrap_or(AdminReply::Warning(line)))
    }
}

#[cfg(test)]
mod tests;
