//! Applies changes of the section `access` in the configuration file without a restart.
//!
//! Editors and copies may write a file in several steps. So a change is applied when two reads in a row return the same
//! text, and on SIGHUP at once. If the new rules cannot be used, the previous ones stay in effect.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail};
use roadstead_auth::AccessRules;
use roadstead_config::{AccessSettings, Config};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_util::sync::CancellationToken;

use super::certificates::RELOAD_EVERY;
use crate::configuration;

/// The text of the file, or the error of reading it.
type FileRead = Result<String, String>;

/// The state of the reload.
struct AccessReload {
    file: PathBuf,
    rules: AccessRules,
    /// The configuration in effect.
    current: Config,
    /// The last read that was applied or refused.
    tried: Option<FileRead>,
    /// The last read, if it returned something else.
    unsettled: Option<FileRead>,
}

/// Watches the file until the drain. Without access rules, or without a file that can be read again, it does nothing.
pub(super) fn start(
    file: Option<&Path>,
    config: &Config,
    rules: Option<AccessRules>,
    drain: &CancellationToken,
) -> Result<()> {
    let file = file.filter(|file| file.is_file());
    let (Some(file), Some(rules)) = (file, rules) else {
        return Ok(());
    };
    let hangup = signal(SignalKind::hangup()).context("SIGHUP")?;
    let reload = AccessReload::new(file.to_owned(), rules, config.clone());
    let drain = drain.clone();
    tokio::spawn(async move { drain.run_until_cancelled(reload.watch(hangup)).await });
    Ok(())
}

impl AccessReload {
    fn new(file: PathBuf, rules: AccessRules, current: Config) -> Self {
        Self {
            file,
            rules,
            current,
            tried: None,
            unsettled: None,
        }
    }

    async fn watch(mut self, mut hangup: Signal) {
        let mut ticks = interval_at(Instant::now() + RELOAD_EVERY, RELOAD_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_signalled = tokio::select! {
                _ = ticks.tick() => false,
                Some(()) = hangup.recv() => true,
            };
            let file = self.file.clone();
            let read = tokio::task::spawn_blocking(move || configuration::read_text(&file));
            let Ok(read) = read.await else { return };
            self.on_read(read.map_err(|error| format!("{error:#}")), is_signalled);
        }
    }

    fn on_read(&mut self, read: FileRead, at_once: bool) {
        if self.tried.as_ref() == Some(&read) {
            self.unsettled = None;
            return;
        }
        let is_settled = at_once || self.unsettled.as_ref() == Some(&read);
        if !is_settled {
            self.unsettled = Some(read);
            return;
        }
        let applied = match &read {
            Ok(text) => self.apply(text),
            Err(error) => Err(anyhow!("{error}")),
        };
        if let Err(error) = applied {
            tracing::error!(
                file = %self.file.display(), error = format!("{error:#}"),
                "could not reload the access rules; the previous ones stay in effect"
            );
        }
        (self.tried, self.unsettled) = (Some(read), None);
    }

    fn apply(&mut self, text: &str) -> Result<()> {
        let mut new = configuration::load_text(&self.file, text)?;
        let access = std::mem::replace(&mut new.access, self.current.access.clone());
        if new != self.current {
            tracing::warn!(
                file = %self.file.display(),
                "the configuration has changed: access rules are reloaded, other settings take effect after a restart"
            );
        }
        if access != self.current.access {
            self.replace(access)?;
        }
        Ok(())
    }

    fn replace(&mut self, access: Option<AccessSettings>) -> Result<()> {
        let Some(access) = access else {
            // An unfinished file may lack the section, and then every user could do everything.
            bail!("the section access is missing; to allow everything to all users, restart");
        };
        self.rules
            .replace(&access)
            .map_err(roadstead_auth::AuthBuildError::Rules)?;
        tracing::info!(
            file = %self.file.display(), rules = access.rules.len(), groups = access.groups.len(),
            "access rules reloaded"
        );
        self.current.access = Some(access);
        Ok(())
    }
}
