//! The mailbox's files in the formats of release 1.1.0.
//!
//! Clients of all releases put a plain collection into `collect/asked`, where equal requests share one response. A client of
//! 1.1.0 also moves any other command that has waited for six seconds: to that file, `mirror/requests/ID` or `collect/import-ID`.

use std::str::{FromStr, Split};

use roadstead_repository::CollectOptions;
use roadstead_storage_driver::StorePath;
use roadstead_storage_driver::layout::own::COLLECT_REQUEST;
use roadstead_verify::Repair;
use serde::{Deserialize, Serialize};
use serde_json::from_slice;
use uuid::Uuid;

use crate::{AdminCommand, Envelope, Requester, RetentionCommand};

pub(super) const IMPORT: &str = "import-";

/// The content of `collect/asked`.
#[derive(Serialize, Deserialize)]
struct RequestFile {
    id: Uuid,
    /// Also set for retention and repairs.
    dry_run: bool,
    untagged: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    retention: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    repairs: Vec<Repair>,
    #[serde(skip_serializing_if = "Option::is_none")]
    requester: Option<Requester>,
}

pub(super) fn write_collection(
    id: Uuid,
    options: CollectOptions,
    requester: Option<Requester>,
) -> std::io::Result<Vec<u8>> {
    let file = RequestFile {
        id,
        dry_run: options.dry_run,
        untagged: options.delete_untagged,
        retention: None,
        repairs: Vec::new(),
        requester,
    };
    Ok(serde_json::to_vec(&file)?)
}

pub(super) fn read(path: &StorePath, content: &[u8]) -> Option<(Uuid, Envelope)> {
    if *path != COLLECT_REQUEST {
        let (id, command) = match path.name().strip_prefix(IMPORT) {
            Some(id) => (id, from_slice(content).map(AdminCommand::Import)),
            None => (path.name(), from_slice(content).map(AdminCommand::Mirror)),
        };
        return Some((id.parse().ok()?, command.unwrap_or_default().into()));
    }

    let file: RequestFile = from_slice(content).ok()?;
    let command = match file.retention {
        Some(text) => read_retention(&text).map_or_default(AdminCommand::Retention),
        None if file.repairs.is_empty() => AdminCommand::Collect(CollectOptions {
            dry_run: file.dry_run,
            delete_untagged: file.untagged,
        }),
        None => AdminCommand::Repair(file.repairs),
    };
    Some((file.id, Envelope::new(command, file.requester)))
}

fn read_retention(text: &str) -> Option<RetentionCommand> {
    let mut words = text.split(' ');
    Some(match words.next()? {
        "run-with" => RetentionCommand::Run(words.next()?.parse().ok()?),
        "list" => RetentionCommand::List,
        "restore" => RetentionCommand::Restore(parse_all(words)?),
        "mark" => RetentionCommand::Mark(parse_all(words)?),
        _ => return None,
    })
}

fn parse_all<T: FromStr>(words: Split<'_, char>) -> Option<Vec<T>> {
    words.map(|word| word.parse().ok()).collect()
}

#[cfg(test)]
mod tests;
