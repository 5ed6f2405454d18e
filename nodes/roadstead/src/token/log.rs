//! Finds the log with the access tokens: the metadata service of a cluster, a running registry, or the file of a stopped
//! one.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use async_trait::async_trait;
use roadstead_admin::{AdminClient, AdminCommand, AdminReply};
use roadstead_auth::HtpasswdFile;
use roadstead_config::{AuthSettings, Config, OIDC_PREFIX};
use roadstead_metadata_client::{
    AccessTokenCommand, AccessTokenOutcome, AccessTokens, BUDGET, LogLocation, Metadata,
    Unavailable, decode_access_tokens,
};
use roadstead_server::storage;
use roadstead_server::storage::log_copy::{self, UNREAD, at};
use roadstead_server::wiring::metadata;
use roadstead_tokens::{AccessTokenAdmin, AccessTokenLog, TokenFiles};
use roadstead_util::{Clock, system_clock};
use tokio::time::timeout;

use crate::log::warn;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The tokens, as far as this process reaches them.
pub(super) struct TokenLog {
    pub(super) admin: AccessTokenAdmin,
    /// Why no registry follows this log. Tokens can then be listed and revoked in the storage, but not created.
    pub(super) detached: Option<String>,
}

const NEEDS_USERS: &str =
    "access tokens need auth.htpasswd, which identifies users; the file may be empty";

/// The clock by which the registry checks tokens and sessions.
pub(super) async fn clock(config: &Config) -> Clock {
    match metadata::is_cluster(config).then(|| metadata::client(config, BUDGET)) {
        Some(Ok(remote)) => {
            remote.compare_clocks(None).await;
            remote.clock()
        }
        _ => system_clock(),
    }
}

/// Opens the log. `files` has the reason if this process cannot use the storage.
pub(super) async fn open(
    config: &Config,
    files: Result<TokenFiles, String>,
    revokes: bool,
) -> Result<TokenLog> {
    if let Some(caller) = crate::caller::get() {
        let (admin, detached) = (caller.tokens(), None);
        Ok(TokenLog { admin, detached })
    } else if metadata::is_cluster(config) {
        of_cluster(config, files.ok(), revokes).await
    } else {
        of_registry(config, files).await
    }
}

impl TokenLog {
    fn new(
        log: impl AccessTokenLog + 'static,
        files: Option<TokenFiles>,
        has_registry: bool,
    ) -> Self {
        let mut admin = AccessTokenAdmin::new(log, files);
        admin.has_registry = has_registry;
        Self {
            admin,
            detached: None,
        }
    }

    fn detached(mut self, reason: String) -> Self {
        self.detached = Some(reason);
        self
    }
}

async fn of_cluster(config: &Config, files: Option<TokenFiles>, revokes: bool) -> Result<TokenLog> {
    let remote = metadata::client(config, BUDGET)?;
    let view = match remote.cluster_view().await {
        // The nodes go on accepting tokens, so a leaked one must be revocable.
        Err(error) if revokes && files.is_some() => {
            warn(&format!(
                "{error}; only the tokens in the storage are known"
            ));
            let log = TokenLog::new(at(LogLocation::Memory).await?, files, false);
            return Ok(log.detached(error.to_string()));
        }
        view => view?,
    };
    if view.authentication.is_some_and(|kind| kind != "htpasswd") {
        bail!(NEEDS_USERS);
    }
    let remote: Arc<dyn Metadata> = Arc::new(remote);
    Ok(TokenLog::new(remote, files, !view.nodes.is_empty()))
}

async fn of_registry(config: &Config, files: Result<TokenFiles, String>) -> Result<TokenLog> {
    if !matches!(config.auth, AuthSettings::Htpasswd { .. }) {
        bail!(NEEDS_USERS);
    }
    let directory = storage::log_directory(config)
        .context("storage: a registry in memory stores no access tokens")?;

    // If no registry listens, none has the log open, or the lock will report it.
    let socket = match crate::admin::fixed_socket(config).await {
        Some(socket) => Ok(socket),
        None => AdminClient::connect(&directory).await,
    };
    if let Ok(socket) = socket {
        return Ok(TokenLog::new(SocketLog(socket), files.ok(), true));
    }
    let file = directory.join(storage::SESSIONS);
    // Opening a missing file would create it, perhaps for another user than that of the registry.
    let detached = match std::fs::metadata(&file) {
        _ if config.storage.read_only => {
            "storage: a registry that starts in read-only mode takes no new access tokens"
                .to_owned()
        }
        Ok(_) => return Ok(TokenLog::new(of_file(file).await?, files.ok(), false)),
        Err(error) => format!(
            "{}: {error}; check the path, or start the registry once with this configuration: it creates the file. If the registry runs, run this command on its machine and as its user",
            std::path::absolute(&file)
                .as_ref()
                .unwrap_or(&file)
                .display()
        ),
    };
    let files = match files {
        Ok(files) => Some(files),
        Err(reason) if config.storage.read_only => bail!("storage: {reason}"),
        Err(_) => bail!(detached),
    };
    let (copy, failure) = log_copy::read(config).await?;
    if let Some(error) = failure {
        warn(&format!("{UNREAD} ({error})"));
    }
    Ok(TokenLog::new(copy, files, false).detached(detached))
}

async fn of_file(file: PathBuf) -> Result<Arc<dyn Metadata>> {
    let opened = at(LogLocation::File(file)).await;
    opened.context("the registry runs, but does not answer at its socket")
}

/// Refuses an owner who is not a user, if this machine has the file of users.
pub(super) fn check_owner(config: &Config, owner: &str) -> Result<()> {
    if owner.starts_with(OIDC_PREFIX) {
        bail!("--owner: users of the OIDC provider create their tokens at /ui/-/tokens");
    }
    let AuthSettings::Htpasswd { path, .. } = &config.auth else {
        return Ok(());
    };
    match HtpasswdFile::open(path) {
        Ok(users) if !users.has(owner) => {
            bail!("--owner: {} has no user {owner:?}", path.display())
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The access tokens of a running registry, through the socket beside its log.
#[derive(Debug)]
struct SocketLog(AdminClient);

impl SocketLog {
    async fn send(&self, command: AdminCommand) -> Result<Option<AdminReply>, Unavailable> {
        let mut last = None;
        let mut on_reply = |reply| {
            last = Some(reply);
            Ok(())
        };
        match timeout(TIMEOUT, self.0.send(command.into(), &mut on_reply)).await {
            Ok(Ok(())) => Ok(last),
            Ok(Err(error)) => Err(unanswered(&error.to_string())),
            Err(elapsed) => Err(unanswered(&elapsed.to_string())),
        }
    }
}

fn unanswered(reason: &str) -> Unavailable {
    Unavailable::because(format!(
        "the running registry did not answer ({reason}); see its log"
    ))
}

#[async_trait]
impl AccessTokenLog for SocketLog {
    async fn propose(
        &self,
        command: AccessTokenCommand,
    ) -> Result<AccessTokenOutcome, Unavailable> {
        let command = AdminCommand::ChangeTokens(Box::new(command));
        match self.send(command).await? {
            Some(AdminReply::TokensChanged(outcome)) => Ok(outcome),
            _ => Err(unanswered("unexpected reply")),
        }
    }

    async fn read(&self) -> Result<AccessTokens, Unavailable> {
        match self.send(AdminCommand::ReadTokens).await? {
            Some(AdminReply::Tokens(it)) => decode_access_tokens(&it).map_err(Unavailable::because),
            _ => Err(unanswered("unexpected reply")),
        }
    }
}
