//! The output of `roadstead backup`.

use std::cell::Cell;
use std::fmt::Write as _;
use std::mem::{Discriminant, discriminant};

use anyhow::{Error, Result, anyhow};
use roadstead_backup::{
    BackupError, BackupReport, BackupSummary, CopiedBlobs, KeptBackup, RestoreReport, Step,
};
use roadstead_config::Config;
use roadstead_util::{TimeFormat, counted};
use roadstead_verify::VerifyReport;
use serde_json::{Value, json};

use super::location;
use crate::output::{Output, line, note, rfc3339};
use crate::table::{Table, or, size};
use crate::{log, progress, verify};

/// The findings that a failure shows at most.
const SHOWN: usize = 20;

#[derive(Default)]
pub(super) struct StepPrinter {
    last: Cell<Option<Discriminant<Step>>>,
}

impl StepPrinter {
    pub(super) fn print(&self, step: Step) {
        let text = || match step {
            Step::Listing => "listing the images".to_owned(),
            Step::Copying { done, all } => format!(
                "copied {} of {} new blobs, {} of {}",
                done.blobs,
                all.blobs,
                size(done.bytes),
                size(all.bytes)
            ),
            Step::Verifying => "verifying the copy".to_owned(),
            Step::Writing => "writing the tags".to_owned(),
            Step::Removing => "removing what no backup needs".to_owned(),
        };

        let kind = Some(discriminant(&step));
        if self.last.replace(kind) == kind {
            progress::update(text);
        } else {
            progress::step(&text());
        }
    }
}

pub(super) fn backup_failure(error: BackupError) -> Error {
    let BackupError::Damaged(report) = error else {
        return error.into();
    };
    anyhow!(
        "no backup was made, since the registry has damaged or missing content; an earlier backup stays as it is. \
         `roadstead verify --content` lists all damage with its remedies{}",
        findings(&report)
    )
}

/// A paragraph for each of the first findings.
fn findings(report: &VerifyReport) -> String {
    let mut text = String::new();
    for finding in report.findings.iter().take(SHOWN) {
        let affected = verify::affected(finding);
        let _infallible = write!(text, "\n{}", format!("{finding}\n{affected}").trim_end());
    }
    for unchecked in report.unchecked.iter().take(SHOWN) {
        let _infallible = write!(text, "\ncould not check {unchecked}");
    }
    if report.findings.len() > SHOWN {
        let _infallible = write!(text, "\nand {} more", report.findings.len() - SHOWN);
    }
    text
}

pub(super) fn print_backup(report: &BackupReport, target: &Config, form: &Output) -> Result<()> {
    if report.carried_over > 0 {
        log::warn(&format!(
            "the registry's storage lacks {}, which this backup has from an earlier one; run `roadstead verify`",
            counted(report.carried_over, "linked blob", "linked blobs")
        ));
    }

    let text = format!(
        "backup {} in {} is verified: {}\n{}; the target keeps {}",
        or(report.backup.number, ""),
        location(target),
        contents(&report.backup),
        copied(report.copied),
        counted(report.kept, "backup", "backups"),
    );
    let mut fields = document(&report.backup, report.copied);
    fields["kept"] = report.kept.into();
    form.report(text, &fields)
}

pub(super) fn print_restore(report: RestoreReport, config: &Config, form: &Output) -> Result<()> {
    let backup = &report.backup;
    let origin = match backup.number {
        Some(number) => format!("backup {number} of {}", TimeFormat::Minute.of(backup.made)),
        None => "the storage in the target, as it is now,".to_owned(),
    };
    if !form.is_json {
        line(format!(
            "restored {origin} to {}: {}",
            location(config),
            contents(backup)
        ))?;
    }

    let verified = report.verified.map_err(|error| match error {
        BackupError::Damaged(report) => anyhow!(
            "some images in the backup are damaged or missing; all others are restored{}",
            findings(&report)
        ),
        error => error.into(),
    });
    if verified.is_ok() {
        note("the copy is verified; you can start the registry");
    }
    if report.is_superseded {
        note(
            "the target has later backups, which this storage must not replace: back it up to a new target",
        );
    }
    if report.has_tokens {
        note(
            "access tokens that were revoked after the backup are valid again: check `roadstead token list`",
        );
    }
    form.finish(&document(backup, report.copied), verified)
}

pub(super) fn print_list(backups: &[KeptBackup], target: &Config, form: &Output) -> Result<()> {
    let state = |backup: &KeptBackup| match backup.missing {
        0 => "complete".to_owned(),
        missing => format!("lacks {}", counted(missing, "blob", "blobs")),
    };
    let text = if backups.is_empty() {
        format!("{} has no backup", location(target))
    } else {
        Table::of(backups)
            .right("NUMBER", |backup| or(backup.summary.number, ""))
            .left("MADE", |backup| TimeFormat::Minute.of(backup.summary.made))
            .right("TAGS", |backup| backup.summary.tags)
            .right("SIZE", |backup| size(backup.summary.bytes))
            .left("STATE", state)
            .text()
    };

    let entry = |backup: &KeptBackup| {
        let mut fields = summary(&backup.summary);
        fields["missing"] = backup.missing.into();
        fields
    };
    let backups: Value = backups.iter().map(entry).collect();
    form.report(text.trim_end(), &json!({ "backups": backups }))
}

fn contents(backup: &BackupSummary) -> String {
    let tags = counted(backup.tags, "tag", "tags");
    format!("{tags}, {}", size(backup.bytes))
}

fn copied(CopiedBlobs { blobs, bytes }: CopiedBlobs) -> String {
    format!(
        "copied {}, {}",
        counted(blobs, "new blob", "new blobs"),
        size(bytes)
    )
}

fn summary(backup: &BackupSummary) -> Value {
    json!({
        "number": backup.number,
        "made": rfc3339(backup.made),
        "tags": backup.tags,
        "blobs": backup.blobs,
        "bytes": backup.bytes,
    })
}

fn document(backup: &BackupSummary, copied: CopiedBlobs) -> Value {
    json!({
        "backup": summary(backup),
        "copied": {"blobs": copied.blobs, "bytes": copied.bytes},
    })
}
