//! Settings that have changed in the file, and wait for a restart of the process. They are a problem: the operator believes that
//! they apply.

use anyhow::{Context as _, Result, anyhow};
use roadstead_config::{Config, Secret, WrittenSettings, registry_variables};
use roadstead_util::{Alarm, Problem};

use super::{FileRead, FileWatch};

const KIND: &str = "restart";

/// The sections that a separate gateway reads.
const OF_GATEWAY: [&str; 8] = [
    "log", "loglevel", "cluster", "metadata", "gateway", "http", "limits", "proxies",
];

/// The sections that a separate member reads.
const OF_MEMBER: [&str; 4] = ["log", "loglevel", "cluster", "metadata"];

/// Processes of different kinds may share a file, and each needs a restart only for the sections that it reads.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ProcessKind {
    Registry,
    Gateway,
    Member,
}

impl ProcessKind {
    fn reads(self, key: &str) -> bool {
        let section = key.split('.').next().unwrap_or(key);
        match self {
            Self::Registry => true,
            Self::Gateway => OF_GATEWAY.contains(&section),
            Self::Member => OF_MEMBER.contains(&section),
        }
    }
}

pub(crate) struct PendingRestart {
    process: ProcessKind,
    /// The file at the start, with the settings that were reloaded since.
    in_force: WrittenSettings,
    alarm: Alarm,
}

impl PendingRestart {
    /// `text` is that of the file at the start. The problem joins the current list.
    pub(crate) fn new(process: ProcessKind, text: &Secret) -> Result<Self> {
        Ok(Self {
            process,
            in_force: written(text.expose())?,
            alarm: Alarm::default(),
        })
    }

    /// Compares a new text of the file with the settings in force, of which those at the `reloaded` keys are now as written.
    pub(crate) fn compare(&mut self, text: &str, reloaded: &[&str]) -> Result<()> {
        let written = written(text)?;
        for key in reloaded {
            self.in_force.adopt(&written, key);
        }

        let mut changes = self.in_force.changes(&written);
        changes.retain(|key| self.process.reads(key));
        if changes.is_empty() {
            self.alarm.clear();
            return Ok(());
        }

        let sentence = format!(
            "Changed settings of the configuration file are not in force: `{}`. To apply them, restart each process that reads the file; or change it back",
            changes.join("`, `")
        );
        if self.alarm.raise(Problem::warning(KIND, sentence)) {
            tracing::warn!(
                settings = changes.join(", "),
                "the configuration has changed: a registry reloads only access rules, quotas, immutable tags and retention; other settings take effect after a restart"
            );
        }
        Ok(())
    }

    /// For a process that reloads no setting. Never ends.
    pub(crate) async fn watch(mut self, mut file: FileWatch) {
        loop {
            let read = file.changed().await;
            let Err(error) = self.compare_if_valid(read) else {
                continue;
            };

            // The error may quote the file, so only the log has it.
            tracing::error!(
                file = %file.path.display(), error = format!("{error:#}"),
                "the changed configuration cannot be used; a restart would fail"
            );
            let sentence = "The changed configuration file is not in force, and a restart would fail: the log names the mistake";
            self.alarm.raise(Problem::warning(KIND, sentence));
        }
    }

    fn compare_if_valid(&mut self, read: FileRead) -> Result<()> {
        let text = read.map_err(|error| anyhow!(error))?;
        let variables = registry_variables()?;
        match self.process {
            ProcessKind::Gateway => Config::load_for_gateway(&text, variables)?,
            ProcessKind::Registry | ProcessKind::Member => Config::load(&text, variables)?,
        };
        self.compare(&text, &[])
    }
}

fn written(text: &str) -> Result<WrittenSettings> {
    WrittenSettings::parse(text, registry_variables()?).context("the configuration is not YAML")
}
