//! Applies changes of the [policy](Config::POLICY), and of the logins of mirrors, in the configuration file without a restart.
//!
//! The policy applies whole or not at all: new rights without their limits would let a team overwrite its releases. All other
//! changes wait for a [restart](PendingRestart).

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, anyhow, bail};
use roadstead_api::Registry;
use roadstead_auth::AccessRules;
use roadstead_config::{Config, LoadedConfig, MirrorCredentials, MirrorSettings, Secret};
use roadstead_content::Blocklist;
use roadstead_mirror::Mirrors;
use roadstead_util::{Alarm, Live, Problem};

use super::ServerRole;
use crate::configuration::{self, FileRead, FileWatch, PendingRestart, ProcessKind};
use crate::signals::Signals;

/// The state of the reload.
struct PolicyReload {
    file: PathBuf,
    /// `None` if the server has started without `auth.htpasswd`.
    rules: Option<AccessRules>,
    blocked: Arc<Blocklist>,
    mirrors: Mirrors,
    /// The configuration in force, which the registry reads.
    policy: Live<Config>,
    /// `proxy` and `mirrors`, with the logins in force.
    proxy: Option<MirrorSettings>,
    mirror_settings: Vec<MirrorSettings>,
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
    let reload = PolicyReload {
        file: file.path.clone(),
        rules,
        blocked: Arc::clone(&registry.content.backend.rules().blocked),
        mirrors: registry.mirrors.clone(),
        policy: registry.content.backend.policy.clone(),
        proxy: config.proxy.clone(),
        mirror_settings: config.mirrors.clone(),
        role,
        accepts,
        refusal: Alarm::default(),
        restart: PendingRestart::new(ProcessKind::Registry, text)?,
    };
    signals.workers.spawn("access rules", reload.watch(file));
    Ok(())
}

impl PolicyReload {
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
                "could not reload the access rules, quotas, immutable tags and retention; the previous ones stay in effect"
            );

            // The error may quote the file, so only the log has it.
            let sentence = format!(
                "The changed configuration {} was refused, so the previous access rules, blocked digests, quotas, immutable tags and retention stay in effect: the log names the mistake",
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
        let replaced = self.replace_policy(&loaded);
        let reloaded = self.keys_in_force(new);
        self.restart.compare(text, &reloaded)?;
        replaced
    }

    fn replace_policy(&self, loaded: &LoadedConfig) -> Result<()> {
        let current = self.policy.get();
        let mut new = current.with_policy_of(loaded)?;
        if new.access.is_none() && current.access.is_some() {
            // An unfinished file may lack the section, and then every user could do everything.
            bail!("the section access is missing; to allow everything to all users, restart");
        }

        // New access rules wait for the new `auth`, and so for a restart. A blocked digest cannot wait.
        if self.rules.is_none() && new.access != current.access {
            new = Config {
                blocked: new.blocked,
                ..Config::clone(&current)
            };
        }
        if new == *current {
            return Ok(());
        }

        // The limits come first, so that no request gets new rights without them.
        let apply_limits = || {
            if new.blocked != current.blocked {
                self.blocked.replace(&new.blocked);
            }
            self.policy.replace(new.clone());
        };
        let new_access = new.access.as_ref().filter(|_| new.access != current.access);
        match self.rules.as_ref().zip(new_access) {
            Some((rules, access)) => {
                let replaced = rules.replace_after(access, apply_limits);
                replaced.map_err(roadstead_auth::AuthBuildError::Rules)?;
            }
            None => apply_limits(),
        }

        self.log_changes(&current, &new);
        configuration::log_findings(loaded);
        Ok(())
    }

    fn log_changes(&self, before: &Config, new: &Config) {
        let file = self.file.display();
        if let Some(access) = new.access.as_ref().filter(|_| new.access != before.access) {
            let rules = access.rules.len();
            tracing::info!(%file, rules, groups = access.groups.len(), "access rules reloaded");
        }
        if new.blocked != before.blocked {
            tracing::info!(%file, digests = new.blocked.len(), "blocked digests reloaded");
        }

        let changed = Config::POLICY
            .into_iter()
            .filter(|key| !new.has_same(key, before));
        let sections = changed.collect::<Vec<_>>().join(", ");
        tracing::info!(audit = "policy", %file, sections, "policy reloaded");
    }

    /// Those of the reloadable keys that are in force as `new` has them.
    fn keys_in_force(&self, new: &Config) -> Vec<&'static str> {
        let current = self.policy.get();
        let others = [
            ("access.blocked", new.blocked == current.blocked),
            ("proxy", new.proxy == self.proxy),
            ("mirrors", new.mirrors == self.mirror_settings),
        ];
        let of_policy = Config::POLICY.map(|key| (key, new.has_same(key, &current)));

        let keys = others.into_iter().chain(of_policy);
        keys.filter_map(|(key, is_in_force)| is_in_force.then_some(key))
            .collect()
    }

    /// A login belongs to its upstream, and decides together with `anonymous` and `repositories` who gets private images. So a
    /// mirror with any other change keeps its login until the restart, and none gains or loses one.
    fn replace_logins(&mut self, new: &Config) {
        let has_login =
            |mirror: &MirrorSettings| mirror.credentials != MirrorCredentials::Anonymous;

        for current in self.proxy.iter_mut().chain(&mut self.mirror_settings) {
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
}
