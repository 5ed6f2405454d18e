//! Has a command carried out, prints its replies, and compares the registry's settings with those of the file.
//!
//! A registry may have another file, or have refused this one. It refuses a run by other settings itself; it restores and marks all the
//! same, since that removes nothing.

use std::io;

use anyhow::{Context as _, Result, bail};
use parking_lot::Mutex;
use roadstead_admin::{
    AdminCommand, AdminError, AdminReply, RetentionCommand, RetentionFingerprint,
    RetentionReply as Reply, TagSelection,
};
use roadstead_config::Config;
use roadstead_oci::Tag;
use roadstead_retention::{Retention, retention_fingerprint};
use roadstead_server::storage::content_to_read;
use roadstead_telemetry::metrics::RetentionMetrics;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::admin::{Access, Endpoint};
use crate::log::warn;
use crate::output::{self, Output};
use crate::{caller, interruption, progress};

/// The wait after an interruption. A leader takes a command within 5 s.
const STOPS_WITHIN: std::time::Duration = std::time::Duration::from_secs(15);

const REMEDY: &str = "give the registry (in a cluster: every node) this file and ten seconds to load it, or run this command with the registry's file and environment variables";

type Print<'a> = &'a (dyn Fn(Reply) -> io::Result<()> + Sync);

pub(crate) async fn run(
    config: &Config,
    instance: &str,
    command: &RetentionCommand,
    output: &Output,
) -> Result<()> {
    let dry_run = command.is_dry_run();
    let document = Mutex::new(empty_document(command));
    let removed_untagged = Mutex::new(0);
    let print = |reply: Reply| {
        if output.is_json {
            add(&mut document.lock(), reply);
            return Ok(());
        }

        let line = if dry_run {
            reply.line_of_dry_run()
        } else {
            reply.line(&mut removed_untagged.lock())
        };
        output::line(line)
    };

    let interrupted = &interruption::listen()?;
    // A remote command is dropped when its client leaves.
    let _on_drop = interrupted.drop_guard_ref();

    // The endpoint outlives the work, so that it is closed even if the work is given up.
    let mut connected = None;
    let work = async {
        if dry_run {
            return preview(config, command, interrupted, &print).await;
        }

        let connecting = Box::pin(Endpoint::connect(config, instance, Access::Write));
        let endpoint = interrupted
            .run_until_cancelled(connecting)
            .await
            .context("interrupted: nothing has changed")?
            .context("could not use the storage")?;

        let endpoint = connected.insert(endpoint);
        send(endpoint, config, command, interrupted, &print).await
    };
    let unconfirmed = async {
        interrupted.cancelled().await;
        output::note("stopping after the tags that are in progress");
        tokio::time::sleep(STOPS_WITHIN).await;
        bail!("interrupted, but the stop is not confirmed; `roadstead history` lists the changes")
    };
    let mut ended = tokio::select! {
        ended = Box::pin(work) => ended,
        late = unconfirmed => late,
    };

    if let Some(endpoint) = connected {
        ended = endpoint.close().await.and(ended);
    }
    output.finish(&document.into_inner(), ended)
}

/// A dry run only reads the storage, so it needs no registry.
async fn preview(
    config: &Config,
    command: &RetentionCommand,
    interrupted: &CancellationToken,
    print: Print<'_>,
) -> Result<()> {
    let content = content_to_read(config).await?;
    let mut retention = Retention::new(&content, RetentionMetrics::default());
    retention.interrupted = interrupted.clone();

    let ended = Box::pin(retention.carry_out(command, &|reply| drop(print(reply)))).await;
    content.backend.quiesce().await;
    Ok(ended?)
}

/// The JSON document of a command before its first reply.
fn empty_document(command: &RetentionCommand) -> Value {
    let dry_run = command.is_dry_run();
    match command {
        RetentionCommand::Restore(_) => json!({"restored": [], "failed": []}),
        RetentionCommand::Undo(..) | RetentionCommand::UndoInRepositories(..) => {
            json!({"dry_run": dry_run, "restored": [], "failed": []})
        }
        RetentionCommand::Forget(..)
        | RetentionCommand::PreviewForget(..)
        | RetentionCommand::ForgetRepositories(..) => {
            json!({"dry_run": dry_run, "forgotten": [], "warnings": []})
        }
        RetentionCommand::Mark(_) => json!({"marked": 0, "unknown": []}),
        _ => json!({"removed": [], "warnings": []}),
    }
}

/// Adds a reply to the list or the number that the document has for it.
fn add(document: &mut Value, reply: Reply) {
    match reply {
        Reply::Warning(text) => append(document, "warnings", text.into()),
        Reply::Removed(tag, reason) => {
            append(document, "removed", tag_entry(&tag, "reason", &reason));
        }
        Reply::UntaggedRemoved(tag, digest, reason) => {
            let mut entry = tag_entry(&tag, "reason", &reason);
            entry["digest"] = digest.as_str().into();
            append(document, "removed", entry);
        }
        Reply::Restored(tag, digest) => {
            let entry = tag_entry(&tag, "digest", digest.as_str());
            append(document, "restored", entry);
        }
        Reply::NotRestored(tag, error) => {
            append(document, "failed", tag_entry(&tag, "error", &error));
        }
        Reply::Image(image) if image.error.is_some() => append(document, "failed", json!(image)),
        Reply::Image(image) => append(document, "restored", json!(image)),
        Reply::Forgotten(name, digest) => {
            let entry = json!({"repository": name, "digest": digest});
            append(document, "forgotten", entry);
        }
        Reply::GivenUp(image) => append(document, "forgotten", json!(image)),
        Reply::ForgetEnded(_, Some(bytes)) => document["bytes"] = bytes.into(),
        Reply::UnknownImage(image) => append(document, "unknown", json!(image)),
        Reply::Marked(images, _) => {
            let before = document["marked"].as_u64();
            document["marked"] = json!(before.map(|marked| marked + images as u64));
        }
        _ => {}
    }
}

/// Drops the entry if the document of this command has no such list.
fn append(document: &mut Value, list: &str, entry: Value) {
    if let Some(Value::Array(entries)) = document.get_mut(list) {
        entries.push(entry);
    }
}

/// An entry with a repository, its tag, and one further field.
fn tag_entry(selection: &TagSelection, field: &str, value: &str) -> Value {
    let tag = selection.tag.as_ref().map(Tag::as_str);
    json!({"repository": selection.repository, "tag": tag, field: value})
}

async fn send(
    endpoint: &Endpoint,
    config: &Config,
    command: &RetentionCommand,
    interrupted: &CancellationToken,
    print: Print<'_>,
) -> Result<()> {
    let working = if endpoint.is_server() {
        "the registry works on the tags"
    } else {
        "working on the tags"
    };
    progress::step(working);

    let mut registry_settings = None;
    let mut on_reply = |reply| match reply {
        AdminReply::RetentionSettings(settings) => {
            registry_settings = Some(settings);
            Ok(())
        }
        AdminReply::Retention(reply) => {
            if let Reply::Removed(tag, _)
            | Reply::UntaggedRemoved(tag, ..)
            | Reply::Restored(tag, _) = &reply
            {
                progress::update(|| format!("{working}, at {}", tag.repository));
            }
            print(reply)
        }
        AdminReply::Warning(text) => print(Reply::Warning(text)),
        _ => Ok(()),
    };

    let mut envelope = caller::envelope(AdminCommand::Retention(command.clone()));
    envelope.interrupted = interrupted.clone();
    let result = endpoint.send(envelope, &mut on_reply).await;

    match (&result, registry_settings) {
        // The registry may have refused because its settings differ. The comparison then gives the remedy.
        (Ok(()) | Err(AdminError::Failed(_)), Some(settings)) => {
            compare(config, command, &settings)?;
        }
        (Err(AdminError::Disconnected), _) => bail!(
            "the registry that serves the storage stopped before the end; run the command again"
        ),
        _ => {}
    }
    Ok(result?)
}

fn compare(
    config: &Config,
    command: &RetentionCommand,
    settings: &RetentionFingerprint,
) -> Result<()> {
    let configured = retention_fingerprint(config);
    let keys = configured.differences(settings);
    if keys.is_empty() {
        return Ok(());
    }

    let differs = format!(
        "the registry that serves the storage runs with other settings than this file ({})",
        keys.join(", ")
    );
    let is_other_period = config.retention.is_some() && keys.contains(&"retention.inuse");

    match command {
        RetentionCommand::Run(_) | RetentionCommand::RunWithDigestOnly(_) => {
            bail!("nothing was removed: {differs}; {REMEDY}")
        }
        RetentionCommand::Mark(_) if is_other_period => {
            bail!("the images are not marked for this file's period: {differs}; {REMEDY}")
        }
        _ => warn(&format!("{differs}; {REMEDY}")),
    }
    Ok(())
}
