//! The output of `roadstead verify`: results on standard output, progress on standard error.

use std::io::{self, Write as _};
use std::num::NonZeroU64;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_util::counted;
use roadstead_verify::{Finding, HashProgress, VerifyReport};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::output::{Stdout, note};
use crate::table::size;

/// Affected images in the text of a finding.
const IMAGES: usize = 50;
/// The time between two lines of progress in a log file. It grows with the time so far, up to the second.
const PROGRESS_INTERVAL: (Duration, Duration) = (Duration::from_secs(2), Duration::from_mins(1));

pub(super) struct HashProgressPrinter {
    /// The words about the rate limit, if there is one.
    limit: String,
    began: Instant,
    /// When the next line is due; `None` before the first.
    due: Mutex<Option<Instant>>,
}

impl HashProgressPrinter {
    pub(super) fn new(limit: Option<NonZeroU64>) -> Self {
        let limit = limit.map(|it| format!(", at most {} a second (verify.bytes)", size(it.get())));
        Self {
            limit: limit.unwrap_or_default(),
            began: Instant::now(),
            due: Mutex::default(),
        }
    }

    pub(super) fn print(&self, progress: &HashProgress) {
        let mut due = self.due.lock();
        let (blobs, bytes, limit) = (progress.blobs, size(progress.bytes), &self.limit);
        let done = format!("{blobs} blobs, {bytes}, about {}%", progress.percent());
        crate::progress::update(|| format!("hashed {done}"));
        let line = match *due {
            Some(due) if Instant::now() < due || crate::progress::is_shown() => return,
            Some(_) => format!("hashed {done}"),
            None if progress.after.is_some() => {
                format!(
                    "continuing an interrupted check after {done}{limit}; --restart begins again"
                )
            }
            None => format!("hashing all blobs{limit}"),
        };
        let (shortest, longest) = PROGRESS_INTERVAL;
        *due = Some(Instant::now() + (self.began.elapsed() / 10).clamp(shortest, longest));
        note(line);
    }
}

pub(super) fn print(report: &VerifyReport, repaired: &[Finding], json: bool) -> io::Result<()> {
    let mut out = io::BufWriter::new(Stdout);
    if json {
        writeln!(out, "{}", object(report, repaired))?;
        return out.flush();
    }
    for finding in repaired {
        writeln!(out, "repaired: {finding}\n{}", affected(finding))?;
    }
    for finding in &report.findings {
        writeln!(
            out,
            "{finding}\n{}  remedy: {}\n",
            affected(finding),
            finding.remedy()
        )?;
    }
    for unchecked in &report.unchecked {
        writeln!(out, "could not check {unchecked}")?;
    }
    writeln!(out, "{}", summary(report))?;
    out.flush()
}

/// A line, or nothing.
pub(crate) fn affected(finding: &Finding) -> String {
    let (named, others) = finding.images.split_at(finding.images.len().min(IMAGES));
    match (named.join(", "), others.len()) {
        (named, _) if named.is_empty() => named,
        (named, 0) => format!("  affects: {named}\n"),
        (named, others) => format!("  affects: {named} and {others} more, which --json lists\n"),
    }
}

fn summary(report: &VerifyReport) -> String {
    let hashed = match &report.hashed {
        Some(hashed) => format!(
            "hashed {}, {}",
            counted(hashed.blobs, "blob", "blobs"),
            size(hashed.bytes)
        ),
        None => "--content also hashes the blobs".to_owned(),
    };
    let result = match report.findings.len() {
        0 if report.unchecked.is_empty() => "no damage found".to_owned(),
        0 => "no damage found, but not everything could be checked".to_owned(),
        count if report.is_announced => format!("problems found: {count}"),
        count => format!(
            "problems found: {count}; they could not be recorded in the storage, so a push may skip damaged layers: verify again when it is writable"
        ),
    };
    format!(
        "checked {}, {}, {} and {}; {hashed}\n{result}",
        counted(report.repositories, "repository", "repositories"),
        counted(report.tags, "tag", "tags"),
        counted(report.manifests, "manifest", "manifests"),
        counted(report.blobs, "blob", "blobs"),
    )
}

fn object(report: &VerifyReport, repaired: &[Finding]) -> Value {
    let finding = |it: &Finding| {
        json!({
            "kind": it.kind,
            "repository": it.repository,
            "digest": it.digest,
            "images": it.images,
            "text": it.to_string(),
            "remedy": it.remedy(),
            "repairable": it.repair.is_some(),
        })
    };
    let hashed = report
        .hashed
        .as_ref()
        .map(|it| json!({"blobs": it.blobs, "bytes": it.bytes}));
    json!({
        "repositories": report.repositories,
        "tags": report.tags,
        "manifests": report.manifests,
        "blobs": report.blobs,
        "hashed": hashed,
        "findings": report.findings.iter().map(finding).collect::<Value>(),
        "repaired": repaired.iter().map(finding).collect::<Value>(),
        "unchecked": report.unchecked,
    })
}
