//! The findings as text, and as JSON.

use std::fmt;

use serde_json::{Value, json};

use crate::finding::{Finding, Outcome};

/// Longer names move their own line only.
const WIDEST_NAME: usize = 32;

const OUTCOMES: [Outcome; 4] = [
    Outcome::Passed,
    Outcome::Warning,
    Outcome::Failed,
    Outcome::Skipped,
];

/// The findings of all checks.
#[derive(Debug)]
pub struct Report {
    findings: Vec<Finding>,
    /// Warnings of the configuration that stand above the report, and count in its summary.
    printed_warnings: usize,
}

impl From<Vec<Finding>> for Report {
    fn from(findings: Vec<Finding>) -> Self {
        Self {
            findings,
            printed_warnings: 0,
        }
    }
}

impl Report {
    /// Also counts so many warnings that the command has printed already.
    #[must_use]
    pub fn after_warnings(mut self, count: usize) -> Self {
        self.printed_warnings = count;
        self
    }

    pub fn has_failed(&self) -> bool {
        self.count(Outcome::Failed) > 0
    }

    fn count(&self, outcome: Outcome) -> usize {
        let found = self.findings.iter().filter(|it| it.outcome == outcome);
        match outcome {
            Outcome::Warning => found.count() + self.printed_warnings,
            _ => found.count(),
        }
    }

    pub fn to_json(&self) -> Value {
        let check = |it: &Finding| {
            let status = word(it.outcome).to_lowercase();
            json!({"name": it.name, "status": status, "detail": it.detail, "remedy": it.remedy})
        };
        let checks: Vec<Value> = self.findings.iter().map(check).collect();
        let [passed, warned, failed, skipped] = OUTCOMES.map(|outcome| self.count(outcome));
        let summary =
            json!({"ok": passed, "warning": warned, "failed": failed, "skipped": skipped});
        json!({"ok": !self.has_failed(), "summary": summary, "checks": checks})
    }
}

fn word(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Passed => "ok",
        Outcome::Skipped => "skipped",
        Outcome::Warning => "warning",
        Outcome::Failed => "FAILED",
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.findings.is_empty() {
            writeln!(f, "the configuration names no file or server to try")?;
            if self.printed_warnings == 0 {
                return Ok(());
            }
        }
        let lengths = self.findings.iter().map(|it| it.name.chars().count());
        let width = lengths.max().unwrap_or(0).min(WIDEST_NAME);
        for it in &self.findings {
            writeln!(
                f,
                "{:7}  {:width$}  {}",
                word(it.outcome),
                it.name,
                it.detail
            )?;
            if let Some(remedy) = &it.remedy {
                writeln!(f, "{:7}  {:width$}  remedy: {remedy}", "", "")?;
            }
        }
        let [passed, warned, failed, skipped] = OUTCOMES.map(|outcome| self.count(outcome));
        writeln!(
            f,
            "\n{passed} ok, {warned} with a warning, {failed} failed, {skipped} skipped"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_fails_the_report() {
        let mut findings = vec![
            Finding::passed("a", "works"),
            Finding::warning("bb", "slow", "tune it"),
        ];
        assert!(!Report::from(findings.clone()).has_failed());
        findings.push(Finding::failed("c", "refused", "allow it"));
        let report = Report::from(findings);
        assert_eq!(report.to_json()["ok"], false);
        assert_eq!(report.to_json()["checks"][2]["status"], "failed");
        let text = "\
ok       a   works
warning  bb  slow
             remedy: tune it
FAILED   c   refused
             remedy: allow it

1 ok, 1 with a warning, 1 failed, 0 skipped
";
        assert_eq!(report.to_string(), text);
    }
}
