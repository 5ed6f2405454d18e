//! The output of `export`, `import` and `tag-referrers`: results on standard output, progress on a terminal.

use std::process::ExitCode;

use anyhow::Result;
use roadstead_archive::{ImageOutcome, Observer, Progress};
use roadstead_commands::ImageStatus;
use serde_json::{Value, json};

use crate::output::{self, Output};
use crate::progress;
use crate::table::size;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Export,
    Import,
    DryRun,
    Tag,
    TagDryRun,
}

impl Action {
    fn is_tagging(self) -> bool {
        matches!(self, Self::Tag | Self::TagDryRun)
    }
}

pub(super) struct Printer {
    action: Action,
    /// The images so far, with `--json`.
    objects: Option<Vec<Value>>,
    _line: progress::Progress,
    progress: Progress,
    unchanged: usize,
    failed: usize,
}

impl Printer {
    pub(super) fn new(action: Action, json: bool) -> Self {
        Self {
            action,
            objects: json.then(Vec::new),
            _line: progress::start("listing the images"),
            progress: Progress::default(),
            unchanged: 0,
            failed: 0,
        }
    }

    pub(super) fn finish(self, output: &Output, ended: Result<()>) -> Result<ExitCode> {
        let Progress { images, copied, .. } = self.progress;
        let (unchanged, failed) = (self.unchanged, self.failed);
        let done = images - unchanged - failed;
        let summary = match self.action {
            Action::Export => format!("{done} exported, {failed} failed; {} written", size(copied)),
            Action::Import => format!(
                "{done} imported, {unchanged} unchanged, {failed} failed; {} copied",
                size(copied)
            ),
            Action::DryRun => {
                format!("dry run: {done} to import, {unchanged} unchanged, {failed} failed")
            }
            Action::Tag => format!("{done} tagged, {unchanged} unchanged, {failed} failed"),
            Action::TagDryRun => {
                format!("dry run: {done} to tag, {unchanged} unchanged, {failed} failed")
            }
        };
        let all = if self.action.is_tagging() {
            json!({"tags": self.objects, "failed": failed})
        } else {
            json!({"images": self.objects, "failed": failed, "bytes": copied})
        };
        output.finish(&all, ended)?;
        if !output.is_json {
            output::line(summary)?;
        }
        Ok(ExitCode::from(u8::from(failed > 0)))
    }
}

impl Observer for Printer {
    fn image(&mut self, outcome: ImageOutcome) {
        let ImageOutcome {
            name,
            digest,
            attachments,
            status,
        } = outcome;
        let (result, detail) = match &status {
            ImageStatus::Exported => ("exported", None),
            ImageStatus::Imported if self.action.is_tagging() => ("tagged", None),
            ImageStatus::Imported => ("imported", None),
            ImageStatus::Replaced(previous) => ("replaced", Some(("previous", previous.as_str()))),
            ImageStatus::Unchanged => ("unchanged", None),
            ImageStatus::Failed(why) => ("failed", Some(("error", why.as_str()))),
        };
        self.unchanged += usize::from(status == ImageStatus::Unchanged);
        self.failed += usize::from(matches!(status, ImageStatus::Failed(_)));
        if let Some(objects) = &mut self.objects {
            let mut object = json!({"name": name, "digest": digest, "attachments": attachments, "result": result});
            if let Some((key, text)) = detail {
                object[key] = text.into();
            }
            return objects.push(object);
        }
        let result = match (self.action, result) {
            (Action::DryRun, "imported") => "would import",
            (Action::TagDryRun, "tagged") => "would tag",
            (Action::DryRun | Action::TagDryRun, "replaced") => "would replace",
            _ => result,
        };
        let attached = match attachments {
            0 => String::new(),
            1 => ", with 1 attachment".to_owned(),
            many => format!(", with {many} attachments"),
        };
        let line = match status {
            ImageStatus::Failed(why) => return output::note(format!("failed {name}: {why}")),
            ImageStatus::Replaced(previous) => {
                format!("{result} {name}{attached}; it was {previous}")
            }
            _ => format!("{result} {name}{attached}"),
        };
        let _then_the_summary_fails = output::line(line);
    }

    fn warning(&mut self, text: &str) {
        crate::log::warn(text);
    }

    fn progress(&mut self, now: Progress) {
        let before = std::mem::replace(&mut self.progress, now);
        let text = || {
            if self.action.is_tagging() {
                return format!("{} tags", now.images);
            }
            let percent = u128::from(now.bytes) * 100 / u128::from(now.all_bytes.max(1));
            format!(
                "{} of {} images, {} of {} ({percent}%){}",
                now.images,
                now.all_images,
                size(now.bytes),
                size(now.all_bytes),
                if now.is_waiting { ", storing" } else { "" }
            )
        };
        if (before.is_waiting, before.all_images) == (now.is_waiting, now.all_images) {
            progress::update(text);
        } else {
            progress::step(&text());
        }
    }
}
