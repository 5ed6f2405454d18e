//! Prints the answer of the registry to a command, and compares the registry's settings with those of the file.
//!
//! A registry reads `retention` when it starts. It refuses a run by other settings itself; it restores and marks all the
//! same, since that removes nothing.

use std::io::Write as _;

use anyhow::{Result, anyhow, bail};
use roadstead_config::Config;
use roadstead_jobs::{DONE, FAILED, RetentionCommand, RetentionFingerprint};

const RESTART: &str = "restart the registry (in a cluster: every node) with this file, or name the file and the variables that it runs with";

const EARLIER_RELEASE: &str = "the registry that serves the storage has stopped, or is of an earlier release, which cannot compare its rules with those of this file; nothing was removed. Start this release there first";

pub(super) struct RetentionAnswer<'a> {
    config: &'a Config,
    command: &'a RetentionCommand,
    /// The settings of the registry. Earlier releases do not tell them.
    settings: Option<RetentionFingerprint>,
}

impl<'a> RetentionAnswer<'a> {
    pub(super) fn new(config: &'a Config, command: &'a RetentionCommand) -> Self {
        Self {
            config,
            command,
            settings: None,
        }
    }

    /// An earlier release ends the connection, or lists garbage.
    fn is_misunderstood(&self) -> bool {
        matches!(self.command, RetentionCommand::RunWith(_)) && self.settings.is_none()
    }

    /// The result, if this is the last line.
    pub(super) fn add(&mut self, line: &str) -> Option<Result<()>> {
        if let Some(settings) = line.strip_prefix(RetentionFingerprint::LINE) {
            self.settings = settings.parse().ok();
            return None;
        }
        if line == DONE {
            return Some(self.end(Ok(())));
        }
        if let Some(reason) = line.strip_prefix(FAILED) {
            return Some(self.end(Err(anyhow!("{reason}"))));
        }
        if self.is_misunderstood() {
            return None;
        }
        let written = writeln!(std::io::stdout(), "{line}");
        written.err().map(|error| Err(error.into()))
    }

    /// The error for an answer without a last line.
    pub(super) fn interrupted(&self) -> anyhow::Error {
        if self.is_misunderstood() {
            return anyhow!(EARLIER_RELEASE);
        }
        anyhow!(
            "the registry that serves the storage stopped before the end; run the command again"
        )
    }

    fn end(&self, result: Result<()>) -> Result<()> {
        let Some(settings) = &self.settings else {
            result?;
            match self.command {
                RetentionCommand::RunWith(_) => bail!(EARLIER_RELEASE),
                RetentionCommand::Restore(_) => warn(
                    "the registry is of an earlier release, which counts restored tags as just pushed: under `newest`, its next run removes newer tags in their place",
                ),
                _ => {}
            }
            return Ok(());
        };
        let own = RetentionFingerprint::of(self.config);
        let keys = own.differences(settings);
        if keys.is_empty() {
            return result;
        }
        let differs = format!(
            "the registry that serves the storage runs with other settings than this file ({})",
            keys.join(", ")
        );
        let is_other_period = self.config.retention.is_some() && keys.contains(&"retention.inuse");
        match self.command {
            RetentionCommand::RunWith(_) => bail!("nothing was removed: {differs}; {RESTART}"),
            RetentionCommand::Mark(_) if is_other_period => {
                bail!("the images are not marked for this file's period: {differs}; {RESTART}")
            }
            _ => warn(&format!("{differs}; {RESTART}")),
        }
        result
    }
}

pub(super) fn warn(text: &str) {
    let _no_reader = writeln!(std::io::stderr(), "warning: {text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Through the storage, an earlier release answers an unknown command with a preview of the garbage collection.
    #[test]
    fn a_run_that_an_earlier_release_answers_has_failed() {
        let config = Config::default();
        let command = RetentionCommand::RunWith(RetentionFingerprint::of(&config));
        let mut answer = RetentionAnswer::new(&config, &command);
        assert!(answer.add("3 blobs marked").is_none());
        let error = answer.add(DONE).unwrap().unwrap_err();
        assert_eq!(error.to_string(), EARLIER_RELEASE);
    }
}
