//! The files of commands that release 1.0.0 reads and writes.

use std::io;

use roadstead_storage_driver::StorePath;
use roadstead_storage_driver::layout::own::{
    COLLECT, COLLECT_CANCEL, COLLECT_REQUEST, MIRROR_REQUESTS,
};
use roadstead_verify::Repair;
use serde::{Deserialize, Serialize};
use serde_json::{from_slice, to_vec};
use uuid::Uuid;

use super::{collect, read_retention, write_retention};
use crate::{AdminCommand, Envelope, Requester};

pub(crate) const IMPORT: &str = "import-";

/// The content of `collect/asked`.
#[derive(Default, Serialize, Deserialize)]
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

pub(crate) fn write(id: Uuid, envelope: &Envelope) -> io::Result<(StorePath, Vec<u8>)> {
    let path = |path: String| path.parse().map_err(io::Error::other);
    let mut file = RequestFile {
        id,
        dry_run: true,
        requester: envelope.requester.clone(),
        ..RequestFile::default()
    };
    match &envelope.command {
        AdminCommand::Collect(it) => {
            (file.dry_run, file.untagged) = (it.dry_run, it.delete_untagged);
        }
        AdminCommand::Retention(command) => file.retention = Some(write_retention(command)?),
        AdminCommand::Repair(repairs) => file.repairs.clone_from(repairs),
        AdminCommand::CancelCollection => return Ok((COLLECT_CANCEL, "cancel".into())),
        AdminCommand::Mirror(it) => {
            return Ok((path(format!("{MIRROR_REQUESTS}/{id}"))?, to_vec(it)?));
        }
        AdminCommand::Import(it) => {
            return Ok((path(format!("{COLLECT}/{IMPORT}{id}"))?, to_vec(it)?));
        }
        _ => return Err(io::ErrorKind::Unsupported.into()),
    }
    Ok((COLLECT_REQUEST, to_vec(&file)?))
}

pub(crate) fn read(path: &StorePath, content: &[u8]) -> Option<(Uuid, Envelope)> {
    if *path != COLLECT_REQUEST {
        let (id, command) = match path.name().strip_prefix(IMPORT) {
            Some(id) => (id, from_slice(content).map(AdminCommand::Import)),
            None => (path.name(), from_slice(content).map(AdminCommand::Mirror)),
        };
        return Some((id.parse().ok()?, command.unwrap_or_default().into()));
    }
    let file: RequestFile = from_slice(content).ok()?;
    let command = match file.retention {
        Some(text) => read_retention(&text).unwrap_or_default(),
        None if file.repairs.is_empty() => collect(file.dry_run, file.untagged),
        None => AdminCommand::Repair(file.repairs),
    };
    Some((file.id, Envelope::new(command, file.requester)))
}
