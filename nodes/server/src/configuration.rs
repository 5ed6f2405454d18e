//! Reads a configuration file, at a start and at a reload.

mod file_watch;
mod pending_restart;
mod read_file;

use std::path::Path;

use anyhow::{Context as _, Result};
use roadstead_config::{Config, LoadedConfig, registry_variables};

pub(crate) use file_watch::{FileRead, FileWatch};
pub(crate) use pending_restart::{PendingRestart, ProcessKind};

/// The text of a configuration file.
pub fn read_text(path: &Path) -> Result<String> {
    read_file::read(path).with_context(|| format!("the configuration {}", path.display()))
}

/// The configuration that a process would have that starts now with this text in its file.
pub(crate) fn load_text(path: &Path, text: &str) -> Result<LoadedConfig> {
    let loaded = Config::load(text, registry_variables()?);
    let mut loaded = loaded.with_context(|| format!("the configuration {}", path.display()))?;
    loaded.config.file = Some(path.to_owned());
    Ok(loaded)
}

/// Logs the warnings and the doubtful settings, at a start and at a reload.
pub fn log_findings(loaded: &LoadedConfig) {
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
    for suspect in loaded.config.suspects.all() {
        tracing::error!(section = suspect.section(), "{suspect}");
    }
}
