//! Notices changes of the configuration file.
//!
//! Editors and copies may write a file in several steps. So a change counts when two reads in a row return the same text, and
//! on SIGHUP at once.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use roadstead_config::Config;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::serve::certificates::RELOAD_EVERY;
use crate::signals::Signals;

/// The text of the file, or the error of reading it.
pub(crate) type FileRead = Result<String, String>;

pub(crate) struct FileWatch {
    pub(crate) path: PathBuf,
    hangup: Signal,
    /// The last read that was returned.
    returned: Option<FileRead>,
}

impl FileWatch {
    /// `None` without a file, and for a pipe.
    pub(crate) fn of(config: &Config, signals: &mut Signals) -> Result<Option<Self>> {
        let Some(path) = config.file.as_ref().filter(|file| file.is_file()) else {
            return Ok(None);
        };

        signals.reads_configuration = true;
        Ok(Some(Self {
            path: path.clone(),
            hangup: signal(SignalKind::hangup()).context("SIGHUP")?,
            returned: None,
        }))
    }

    /// Waits until the file differs from the previous result. The first one may be the text of the start.
    pub(crate) async fn changed(&mut self) -> FileRead {
        let mut unsettled = None;
        loop {
            let is_signalled = tokio::select! {
                () = tokio::time::sleep(RELOAD_EVERY) => false,
                Some(()) = self.hangup.recv() => true,
            };
            if is_signalled {
                tracing::info!("SIGHUP: reading the configuration again");
            }

            let read = self.read().await;
            let is_settled = is_signalled || unsettled.as_ref() == Some(&read);
            if is_settled && self.returned.as_ref() != Some(&read) {
                self.returned = Some(read.clone());
                return read;
            }
            unsettled = Some(read);
        }
    }

    async fn read(&self) -> FileRead {
        let path = self.path.clone();
        let read = tokio::task::spawn_blocking(move || super::read_text(&path)).await;
        let read = read.map_err(|cut_off| cut_off.to_string())?;
        read.map_err(|error| format!("{error:#}"))
    }
}
