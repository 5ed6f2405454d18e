//! The counts of a vulnerability report: Trivy's and Grype's JSON and SARIF, alone or in an attestation. The report passes
//! through in pieces.

mod json;
mod sarif;

use std::time::SystemTime;

use crate::config::creation_time;
use crate::text::shown;
use json::{Event, JsonReader};
use sarif::SarifRun;

/// Bytes of a scanner's name.
const SCANNER: usize = 40;

/// From the worst.
const SEVERITIES: [&str; 6] = ["critical", "high", "medium", "low", "negligible", "unknown"];

/// A position in [`SEVERITIES`].
type Severity = usize;
const UNKNOWN: Severity = 5;

type Counts = [usize; SEVERITIES.len()];

fn severity(name: &str) -> Option<Severity> {
    SEVERITIES
        .iter()
        .position(|it| it.eq_ignore_ascii_case(name))
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// `Trivy`
    pub(crate) scanner: String,
    pub(crate) scanned: Option<SystemTime>,
    counts: Counts,
    /// Trivy has no result: it found no packages, or did not look for them.
    pub(crate) is_blank: bool,
    /// Trivy has a list of vulnerabilities, which only a scan for them writes.
    lists_vulnerabilities: bool,
}

/// How much a report says about vulnerabilities, from the most. A newer report replaces only those that say no more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Evidence {
    Conclusive,
    /// Trivy lists the packages of an image also when it scans only for secrets, and does not say what it scanned for.
    Ambiguous,
    Blank,
}

impl Report {
    pub(crate) fn evidence(&self) -> Evidence {
        let is_of_trivy = self.scanner.starts_with(SCANNERS[TRIVY]);
        if self.is_blank {
            Evidence::Blank
        } else if is_of_trivy && !self.lists_vulnerabilities && self.findings().is_empty() {
            Evidence::Ambiguous
        } else {
            Evidence::Conclusive
        }
    }

    pub(crate) fn critical(&self) -> usize {
        self.counts[0]
    }

    /// The severities that occur, from the worst, with their numbers of findings.
    pub(crate) fn findings(&self) -> Vec<(&'static str, usize)> {
        let all = SEVERITIES.into_iter().zip(self.counts);
        all.filter(|(_, count)| *count > 0).collect()
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReportReader {
    json: JsonReader,
    counter: Counter,
}

impl ReportReader {
    /// `None` if the file is no report.
    pub(crate) fn read(&mut self, piece: &[u8]) -> Option<()> {
        let mut bytes = piece.iter();
        bytes.try_for_each(|byte| self.json.read(*byte, &mut self.counter))
    }

    /// `None` also for a report that breaks off: its counts would be too low.
    pub(crate) fn finish(self) -> Option<Report> {
        let Counter {
            mut report,
            is_incomplete,
            has_packages,
            has_results,
            ..
        } = self.counter;
        report.is_blank = report.scanner == SCANNERS[TRIVY] && !has_results;
        let is_whole = self.json.is_complete() && !is_incomplete;
        (is_whole && has_packages != Some(false) && !report.scanner.is_empty()).then_some(report)
    }
}

#[derive(Debug, Default)]
struct Counter {
    report: Report,
    /// Of the finding that is being read.
    severity: Option<Severity>,
    run: SarifRun,
    is_incomplete: bool,
    /// Whether one of Trivy's results is about packages. A scan for secrets alone says nothing about vulnerabilities.
    has_packages: Option<bool>,
    has_results: bool,
    /// For each of [`SCANNERS`], a bit for each of its typical keys that was seen.
    signs: [u8; 2],
}

const SCANNERS: [&str; 2] = ["Trivy", "Grype"];
const TRIVY: usize = 0;
const GRYPE: usize = 1;

impl Counter {
    /// Notes a key that is typical of a scanner. Recognizing the scanner takes two:
    /// another document with `Results` must not pass for a scan without findings.
    fn sign(&mut self, scanner: usize, key: u8) {
        self.signs[scanner] |= 1 << key;
        if self.signs[scanner].count_ones() > 1 {
            SCANNERS[scanner].clone_into(&mut self.report.scanner);
        }
    }

    /// Takes each event with its path, such as `/Results/*/Target`. The paths in an embedded document begin anew.
    fn event(&mut self, path: &str, event: Event<'_>) {
        // An in-toto statement, and cosign's predicate `vuln`.
        let path = path.strip_prefix("/predicate").unwrap_or(path);
        let path = path.strip_prefix("/scanner/result").unwrap_or(path);
        match (path, event) {
            ("/Results/*/Vulnerabilities", Event::Begin) => {
                self.has_packages = Some(true);
                self.report.lists_vulnerabilities = true;
                self.sign(TRIVY, 3);
            }
            ("/Results/*", Event::Begin) => self.has_results = true,
            ("/Results/*/Class", Event::Value(class)) => {
                self.has_packages = self.has_packages.max(Some(class.ends_with("-pkgs")));
            }
            // Trivy leaves `Results` out if it has none.
            ("/ArtifactName" | "/ArtifactType", Event::Value(_)) => self.sign(TRIVY, 0),
            ("/SchemaVersion", Event::Value(_)) => self.sign(TRIVY, 1),
            ("/Results", Event::Begin) => self.sign(TRIVY, 2),
            ("/matches", Event::Begin) => self.sign(GRYPE, 0),
            ("/descriptor" | "/source" | "/matches/*/vulnerability", Event::Begin) => {
                self.sign(GRYPE, 1);
            }
            (
                "/Results/*/Vulnerabilities/*/Severity" | "/matches/*/vulnerability/severity",
                Event::Value(name),
            ) => self.severity = severity(name),
            ("/Results/*/Vulnerabilities/*" | "/matches/*", Event::End) => {
                self.report.counts[self.severity.take().unwrap_or(UNKNOWN)] += 1;
            }
            (
                "/CreatedAt"
                | "/descriptor/timestamp"
                | "/metadata/scanFinishedOn"
                | "/runs/*/invocations/*/endTimeUtc",
                Event::Value(time),
            ) => self.report.scanned = self.report.scanned.max(creation_time(time)),
            ("/runs/*", Event::End) => {
                match std::mem::take(&mut self.run).finish(&mut self.report.counts) {
                    Some(tool) => self.report.scanner = shown(&tool, SCANNER),
                    None => self.is_incomplete = true,
                }
            }
            _ => {
                if let Some(path) = path.strip_prefix("/runs/*") {
                    self.run.event(path, event);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
