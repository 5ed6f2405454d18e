//! The result of one check.

use std::fmt::Display;

/// What a check means for the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    /// Not tried: the configuration does not need it, or an earlier check has failed.
    Skipped,
    /// The registry works with a drawback, or this machine cannot tell.
    Warning,
    Failed,
}

/// The result of one check. Its texts contain no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub(crate) name: String,
    pub(crate) outcome: Outcome,
    pub(crate) detail: String,
    pub(crate) remedy: Option<String>,
}

/// Why a check has not passed: its outcome, the detail and the remedy.
pub(crate) struct Problem(Outcome, String, Option<String>);

/// The result of a check before [`Finding::of`] names it. `Ok` has the detail of a check that has passed.
pub(crate) type Checked<T = String> = Result<T, Problem>;

/// The TLS library's name for a certificate that is not trusted.
const UNTRUSTED: &str = "UnknownIssuer";

pub(crate) fn is_untrusted(error: &str) -> bool {
    error.contains(UNTRUSTED)
}

pub(crate) fn failed<T>(detail: impl Display, remedy: impl Into<String>) -> Checked<T> {
    let meaning = "it is self-signed, or its authority is not trusted";
    let detail = format!("{detail:#}").replace(UNTRUSTED, meaning);
    Err(Problem(Outcome::Failed, detail, Some(remedy.into())))
}

pub(crate) fn warning(detail: impl Display, remedy: impl Into<String>) -> Checked {
    failed(detail, remedy).map_err(|it| Problem(Outcome::Warning, it.1, it.2))
}

pub(crate) fn skipped(reason: &str) -> Checked {
    Err(Problem(Outcome::Skipped, reason.to_owned(), None))
}

impl Finding {
    pub(crate) fn of(name: impl Into<String>, checked: Checked) -> Self {
        let (outcome, detail, remedy) = match checked {
            Ok(detail) => (Outcome::Passed, detail, None),
            Err(Problem(outcome, detail, remedy)) => (outcome, detail, remedy),
        };
        Self {
            name: name.into(),
            outcome,
            detail,
            remedy,
        }
    }

    pub fn passed(name: &str, detail: impl Into<String>) -> Self {
        Self::of(name, Ok(detail.into()))
    }

    pub fn warning(name: &str, detail: impl Display, remedy: impl Into<String>) -> Self {
        Self::of(name, warning(detail, remedy))
    }

    pub fn failed(name: &str, detail: impl Display, remedy: impl Into<String>) -> Self {
        Self::of(name, failed(detail, remedy))
    }

    /// Makes a failure a warning.
    pub(crate) fn excused_if(mut self, is_excused: bool) -> Self {
        if is_excused && self.outcome == Outcome::Failed {
            self.outcome = Outcome::Warning;
        }
        self
    }

    /// Removes secrets and control characters, which the errors of other servers may contain.
    pub(crate) fn without(mut self, secrets: &[&str]) -> Self {
        if self.remedy.is_some() {
            for secret in secrets {
                self.detail = self.detail.replace(secret, "(secret)");
            }
        }
        for text in [&mut self.name, &mut self.detail] {
            *text = text.replace(char::is_control, " ");
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_error_loses_secrets_and_control_characters() {
        let finding = Finding::failed("redis", "wrong password hunter22\n\u{1b}[2J", "correct it");
        assert_eq!(
            finding.without(&["hunter22"]).detail,
            "wrong password (secret)  [2J"
        );
    }
}
