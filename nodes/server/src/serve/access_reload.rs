//! Applies changes of `access`, `blocked` and the logins of mirrors in the configuration file without a restart.
//!
//! If the new rules cannot be used, the previous ones stay in effect. All other changes wait for a [restart](PendingRestart).

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, anyhow, bail};
use roadstead_api::Registry;
use roadstead_auth::AccessRules;
use roadstead_config::{
    AccessSettings, Config, LoadedConfig, MirrorCredentials, MirrorSettings, Secret,
};
use roadstead_content::Blocklist;
use roadstead_mirror::Mirrors;
use roadstead_util::{Alarm, Problem};

use super::ServerRole;
use crate::configuration::{self, FileRead, FileWatch, PendingRestart, ProcessKind};
use crate::signals::Signals;

/// The state of the reload.
struct AccessReload {
    file: PathBuf,
    /// `None` if the server has started without `auth.htpasswd`.
    rules: Option<AccessRules>,
    blocked: Arc<Blocklist>,
    mirrors: Mirrors,
    /// The configuration in effect.
    current: Config,
    role: ServerRole,
    accepts: fn(ServerRole, &Config) -> Result<()>,
    refusal: Alarm,
    restart: PendingRestart,
}

/// Watches the file until the drain. `text` is the one that the server has started with.
pub(super) fn start(
    text: Option<&Secret>,
    rules: Option<AccessRules>,
    registry: &Registry,
    role: ServerRole,
    accepts: fn(ServerRole, &Config) -> Result<()>,
    signals: &mut Signals,
) -> Result<()> {
    let config = registry.config();
    let Some((file, text)) = FileWatch::of(config, signals)?.zip(text) else {
        return Ok(());
    };
    let reload = AccessReload {
        file: file.path.clone(),
        rules,
        blocked: Arc::clone(&registry.content.backend.rules().blocked),
        mirrors: registry.mirrors.clone(),
        current: config.clone(),
        role,
        accepts,
        refusal: Alarm::default(),
        restart: PendingRestart::new(ProcessKind::Registry, text)?,
    };
    signals.workers.spawn("access rules", reload.watch(file));
    Ok(())
}

impl AccessReload {
    async fn watch(mut self, mut file: FileWatch) {
        loop {
            let read = file.changed().await;
            self.on_change(read);
        }
    }

    fn on_change(&mut self, read: FileRead) {
        let applied = read
            .map_err(|error| anyhow!(error))
            .and_then(|text| self.apply(&text));
        if let Err(error) = applied {
            tracing::error!(
                file = %self.file.display(), error = format!("{error:#}"),
                "could not reload the access rules; the previous ones stay in effect"
            );

            // The error may quote the file, so only the log has it.
            let sentence = format!(
                "The changed configuration {} was refused, so the previous access rules and blocked digests stay in effect: the log names the mistake",
                self.file.display()
            );
            self.refusal
                .raise(Problem::warning("access rules", sentence));
        } else {
            self.refusal.clear();
        }
    }

    fn apply(&mut self, text: &str) -> Result<()> {
        let loaded = configuration::load_text(&self.file, text)?;
        let new = &loaded.config;
        (self.accepts)(self.role, new)?;

        self.replace_logins(new);
        let replaced = self.replace_access(&loaded);
        let reloaded = self.keys_in_force(new);
        self.restart.compare(text, &reloaded)?;
        replaced
    }

    fn replace_access(&mut self, loaded: &LoadedConfig) -> Result<()> {
        let new = &loaded.config;
        if new.access != self.current.access {
            self.replace(new.access.clone())?;
            configuration::log_findings(loaded);
        }
        if new.blocked != self.current.blocked {
            self.blocked.replace(&new.blocked);
            tracing::info!(file = %self.file.display(), digests = new.blocked.len(), "blocked digests reloaded");
            self.current.blocked = new.blocked.clone();
        }
        Ok(())
    }

    /// Those of the reloadable keys that are in force as `new` has them.
    fn keys_in_force(&self, new: &Config) -> Vec<&'static str> {
        let current = &self.current;
        let has_blocked = new.blocked == current.blocked;
        let keys = [
            ("access.blocked", has_blocked),
            ("access", has_blocked && new.access == current.access),
            ("proxy", new.proxy == current.proxy),
            ("mirrors", new.mirrors == current.mirrors),
        ];
        keys.into_iter()
            .filter_map(|(key, is_in_force)| is_in_force.then_some(key))
            .collect()
    }

    /// A login belongs to its upstream, and decides together with `anonymous` and `repositories` who gets private images. So a
    /// mirror with any other change keeps its login until the restart, and none gains or loses one.
    fn replace_logins(&mut self, new: &Config) {
        let has_login =
            |mirror: &MirrorSettings| mirror.credentials != MirrorCredentials::Anonymous;

        for current in self
            .current
            .proxy
            .iter_mut()
            .chain(&mut self.current.mirrors)
        {
            let mut written = new.proxy.iter().chain(&new.mirrors);
            let Some(written) = written.find(|mirror| mirror.prefix == current.prefix) else {
                continue;
            };
            let with_new_login = MirrorSettings {
                credentials: written.credentials.clone(),
                ..current.clone()
            };

            if *written != *current
                && *written == with_new_login
                && has_login(current)
                && has_login(written)
            {
                self.mirrors.replace_login(written);
                tracing::info!(registry = %written.remote_url, "login for the mirrored registry reloaded");
                *current = with_new_login;
            }
        }
    }

    fn replace(&mut self, access: Option<AccessSettings>) -> Result<()> {
        let Some(access) = access else {
            // An unfinished file may lack the section, and then every user could do everything.
            bail!("the section access is missing; to allow everything to all users, restart");
        };
        let Some(rules) = &self.rules else {
            // They take effect with the new `auth`, after a restart.
            return Ok(());
        };
        rules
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
