//! The encoding that servers and clients of release 1.0.0 use. It can be removed when support for them ends.
//!
//! | commands | at the socket | file in the store | replies |
//! |---|---|---|---|
//! | collection, retention, repair | a line of words | `collect/asked`, one at a time | sentences |
//! | cancellation | the same | `collect/cancel` | none: the file is removed |
//! | mirror | `mirror` and JSON in a line | `mirror/requests/ID` | lines of JSON |
//! | import | `import` and JSON in a line | `collect/import-ID` | the same |
//! | access tokens | a frame | | a frame |
//!
//! A frame is a length in four bytes, and a value in the format of the metadata service.

pub(crate) mod files;
mod sentences;

use std::fmt::Display;
use std::io;

use roadstead_metadata_client::{
    Command, Outcome, decode_command, decode_outcome, encode_command, encode_outcome,
};
use roadstead_repository::CollectOptions;
use serde::{Deserialize, Serialize};
use serde_json::{from_str, to_string};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _};

use crate::codec::{Codec, Reader};
use crate::retention::RetentionCommand;
use crate::{AdminCommand, AdminReply};

pub(crate) const SOCKET: &str = "collect.sock";
pub(crate) const TOKEN_SOCKET: &str = "tokens.sock";

/// The most bytes of a reply in a frame: ten thousand of the largest tokens.
pub(crate) const FRAME_LIMIT: usize = 64 << 20;

pub(crate) const NO_REPLIES: [&str; 2] = ["", "the registry that serves the storage has heard it"];
const FAILED: &str = "failed: ";
const SETTINGS: &str = "settings of the registry: ";

#[derive(Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "snake_case")]
enum MirrorEnd {
    Done,
    Failed { reason: String },
}

pub(crate) fn write_command(command: &AdminCommand) -> io::Result<Vec<u8>> {
    let line = match command {
        AdminCommand::Collect(options) => {
            let word = if options.dry_run { "dry" } else { "collect" };
            let untagged = options.delete_untagged.then_some(" untagged");
            format!("{word}{}", untagged.unwrap_or_default())
        }
        AdminCommand::CancelCollection => "cancel".to_owned(),
        AdminCommand::Retention(command) => format!("retention {}", write_retention(command)?),
        AdminCommand::Repair(repairs) => format!("repair {}", to_string(repairs)?),
        AdminCommand::Mirror(command) => format!("mirror {}", to_string(command)?),
        AdminCommand::Import(batch) => format!("import {}", to_string(batch)?),
        AdminCommand::ReadTokens => return frame(&[]),
        AdminCommand::ChangeTokens(command) => {
            let command = encode_command(&Command::AccessTokens(*command.clone()));
            return frame(&command.map_err(io::Error::other)?);
        }
        AdminCommand::CollectWith(..) | AdminCommand::Status | AdminCommand::Unknown => {
            return Err(io::ErrorKind::Unsupported.into());
        }
    };
    Ok((line + "\n").into())
}

fn write_retention(command: &RetentionCommand) -> io::Result<String> {
    fn words(all: &[impl Display]) -> String {
        let words: Vec<_> = all.iter().map(ToString::to_string).collect();
        words.join(" ")
    }
    Ok(match command {
        RetentionCommand::Run(settings) => format!("run-with {settings}"),
        RetentionCommand::List => "list".to_owned(),
        RetentionCommand::Mark(images) => format!("mark {}", words(images)),
        RetentionCommand::Restore(tags) => format!("restore {}", words(tags)),
        RetentionCommand::RunWithDigestOnly(_)
        | RetentionCommand::Undo(..)
        | RetentionCommand::Forget(..) => {
            return Err(io::Error::other(
                "its release may be older than this command",
            ));
        }
    })
}

pub(crate) fn read_command(line: &str) -> Option<AdminCommand> {
    Some(match line.split_once(' ').unwrap_or((line, "")) {
        (word @ ("collect" | "dry"), option @ ("" | "untagged")) => {
            collect(word == "dry", option == "untagged")
        }
        ("cancel", "") => AdminCommand::CancelCollection,
        ("retention", text) => read_retention(text)?,
        ("repair", json) => AdminCommand::Repair(from_str(json).ok()?),
        ("mirror", json) => AdminCommand::Mirror(from_str(json).ok()?),
        ("import", json) => AdminCommand::Import(from_str(json).ok()?),
        _ => return None,
    })
}

fn collect(dry_run: bool, delete_untagged: bool) -> AdminCommand {
    AdminCommand::Collect(CollectOptions {
        dry_run,
        delete_untagged,
    })
}

fn read_retention(text: &str) -> Option<AdminCommand> {
    use RetentionCommand::{List, Mark, Restore, Run};
    let mut words = text.split(' ');
    Some(AdminCommand::Retention(match words.next()? {
        "run-with" => Run(words.next()?.parse().ok()?),
        "list" => List,
        "restore" => Restore(words.map(|it| it.parse().ok()).collect::<Option<_>>()?),
        "mark" => Mark(words.map(|it| it.parse().ok()).collect::<Option<_>>()?),
        _ => return None,
    }))
}

pub(crate) fn write_reply(to: &AdminCommand, reply: &AdminReply) -> io::Result<Vec<u8>> {
    let line = match reply {
        AdminReply::Warning(text) | AdminReply::Status(text) => text.clone(),
        AdminReply::Collect(event) => event.to_string(),
        AdminReply::RetentionSettings(settings) => format!("{SETTINGS}{settings}"),
        AdminReply::Retention(reply) => reply.to_string(),
        AdminReply::Mirror(reply) => to_string(reply)?,
        AdminReply::Import(reply) => to_string(reply)?,
        AdminReply::Tokens(encoded) => return frame(encoded),
        AdminReply::TokensChanged(it) => {
            return frame(&encode_outcome(&Outcome::AccessTokens(*it)).map_err(io::Error::other)?);
        }
        AdminReply::End(result) => match (to, result.clone()) {
            // No frame follows: the connection is closed, and the client gets no reason.
            (AdminCommand::ReadTokens | AdminCommand::ChangeTokens(_), result) => {
                if let Err(error) = result {
                    tracing::warn!(%error, "could not answer roadstead token");
                }
                return Ok(Vec::new());
            }
            (AdminCommand::Mirror(_), Ok(())) => to_string(&MirrorEnd::Done)?,
            (AdminCommand::Mirror(_), Err(reason)) => to_string(&MirrorEnd::Failed { reason })?,
            (_, Ok(())) => "done".to_owned(),
            (_, Err(reason)) => format!("{FAILED}{reason}"),
        },
    };
    Ok((line + "\n").into())
}

/// `None` for a warning.
pub(crate) fn read_reply(to: &AdminCommand, line: &str) -> Option<AdminReply> {
    Some(match to {
        _ if line == "done" => AdminReply::End(Ok(())),
        _ if let Some(reason) = line.strip_prefix(FAILED) => AdminReply::End(Err(reason.into())),
        _ if let Some(settings) = line.strip_prefix(SETTINGS) => {
            AdminReply::RetentionSettings(settings.parse().ok()?)
        }
        AdminCommand::Collect(_) => AdminReply::Collect(sentences::collection(line)?),
        AdminCommand::Retention(_) => AdminReply::Retention(sentences::retention(line)?),
        AdminCommand::Import(_) => AdminReply::Import(from_str(line).ok()?),
        _ => match from_str(line) {
            Ok(MirrorEnd::Done) => AdminReply::End(Ok(())),
            Ok(MirrorEnd::Failed { reason }) => AdminReply::End(Err(reason)),
            Err(_) => AdminReply::Mirror(from_str(line).ok()?),
        },
    })
}

fn frame(content: &[u8]) -> io::Result<Vec<u8>> {
    let length = u32::try_from(content.len()).map_err(io::Error::other)?;
    Ok([&length.to_be_bytes(), content].concat())
}

/// Reads a frame, or returns `None` if text follows. The first byte of a frame is lower than any character of text.
pub(crate) async fn read_frame(
    codec: Codec,
    reader: Reader<'_>,
    limit: usize,
) -> io::Result<Option<Vec<u8>>> {
    if codec != Codec::Legacy || !matches!(reader.fill_buf().await?, [0..b'\t', ..]) {
        return Ok(None);
    }
    let length = usize::try_from(reader.read_u32().await?).unwrap_or(usize::MAX);
    if length > limit {
        return Err(io::Error::other("the message is too long"));
    }
    let mut content = vec![0; length];
    reader.read_exact(&mut content).await?;
    Ok(Some(content))
}

pub(crate) fn read_token_command(frame: &[u8]) -> AdminCommand {
    match decode_command(frame) {
        _ if frame.is_empty() => AdminCommand::ReadTokens,
        Ok(Command::AccessTokens(command)) => AdminCommand::ChangeTokens(Box::new(command)),
        _ => AdminCommand::Unknown,
    }
}

pub(crate) fn read_token_reply(to: &AdminCommand, frame: Vec<u8>) -> io::Result<AdminReply> {
    if *to == AdminCommand::ReadTokens {
        return Ok(AdminReply::Tokens(frame));
    }
    match decode_outcome(&frame).map_err(io::Error::other)? {
        Outcome::AccessTokens(outcome) => Ok(AdminReply::TokensChanged(outcome)),
        other => Err(io::Error::other(format!("unexpected reply: {other:?}"))),
    }
}

#[cfg(test)]
mod tests;
