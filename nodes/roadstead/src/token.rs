//! `roadstead token`: creates, lists, renews and revokes access tokens.

mod list;
pub(crate) mod log;
pub(crate) mod store;

use std::convert::Infallible;
use std::path::PathBuf;
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use roadstead_auth::{AccessTokenSecret, AccountSource, HtpasswdFile, access_token_id};
use roadstead_config::{AuthSettings, Config, OIDC_PREFIX, parse_period};
use roadstead_metadata_client::AccessTokenId;
use roadstead_oci::NamePatterns;
use roadstead_server::Right;
use roadstead_tokens::{EndedSessions, NewAccessToken, TokenFiles, TokenList, TokenOwner};
use roadstead_util::TimeFormat;
use serde_json::json;

use crate::log::warn;
use crate::output::{self, Output};
use crate::{caller, configuration, owner, process, typed_names};
use log::TokenLog;

const NEEDS_STORAGE: &str =
    "this command needs the storage: run it with the configuration of the registry or of a node";
const NOT_LISTED: &str = "the storage was not read, so the list lacks tokens that are recorded only there, such as those to review after a restore";

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token, and print it.
    ///
    /// It is shown only once. A token of a user allows at most what that user may do at the time of use. Without an owner
    /// it belongs to a robot, and allows these actions in these repositories, and what access rules allow `robot:NAME`.
    Create {
        /// The name in lists and logs: letters, digits, dots, dashes and underscores. That of a namespace's robot begins with the
        /// namespace, as in `team/ci`.
        name: String,
        /// The user whose rights limit those of the token.
        #[arg(long, value_name = "USER")]
        owner: Option<String>,
        /// The repositories, as patterns separated by commas: `team/*` or `team/**`.
        /// A robot needs this option unless an access rule names it; for a user, the default is all that the user may use.
        #[arg(long, value_delimiter = ',', value_parser = list_item, value_name = "PATTERNS")]
        repositories: Vec<String>,
        /// `pull`, `push`, `delete`, `catalog`, `*` or `audit`, separated by commas; or `admin` for an administrator.
        /// A push needs `pull` and `push`.
        /// A robot needs this option unless an access rule names it; for a user, the default is all that the user may use.
        #[arg(long, value_delimiter = ',', value_parser = list_item)]
        actions: Vec<String>,
        /// The lifetime, such as `12h`, `90d` or `2w`, or `never`.
        #[arg(long, value_name = "LIFETIME")]
        expires: Lifetime,
    },
    /// Create a replacement for a token, with the same owner and rights, and print it.
    ///
    /// The old token works until it expires or is revoked, so that its clients can be changed one by one.
    Renew {
        #[command(flatten)]
        token: NamedToken,
        /// The lifetime of the new token, such as `12h`, `90d` or `2w`, or `never`.
        #[arg(long, value_name = "LIFETIME")]
        expires: Lifetime,
    },
    /// List the tokens, including those that expired or were revoked within the last 30 days.
    List {
        /// Only the tokens of this user.
        #[arg(long, value_name = "USER")]
        owner: Option<String>,
    },
    /// Revoke a token. All nodes refuse it within a second.
    Revoke(NamedToken),
    /// Confirm that you have reviewed the tokens of a restored backup.
    ///
    /// A restored copy of the storage may have tokens that were revoked after the copy was made. `token list` names them.
    /// Revoke those that must not work; this command then ends the warnings about them.
    Reviewed,
    /// End all sessions of a user in the web UI, at all nodes. Their access tokens stay.
    Logout {
        /// A user of the htpasswd file, or `oidc:NAME`.
        user: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct NamedToken {
    /// The name of the token, its id, or its secret.
    token: String,
    /// The owner of the token, if several tokens have this name.
    #[arg(long, value_name = "USER")]
    owner: Option<String>,
}

impl NamedToken {
    /// The name or the id, and the owner. A secret is replaced by the id of its token, so that nothing repeats it.
    fn resolve<'a>(
        &'a self,
        config: &'a Config,
        administered: Option<&'a NamePatterns>,
    ) -> (String, Option<TokenOwner<'a>>) {
        let token = match AccessTokenSecret::parse(self.token.trim()) {
            Some(secret) => AccessTokenId(access_token_id(&secret.hash())).to_string(),
            None => self.token.clone(),
        };
        (
            token,
            token_owner(config, self.owner.as_deref(), administered),
        )
    }
}

impl TokenCommand {
    pub(crate) fn prints_secret(&self) -> bool {
        matches!(self, Self::Create { .. } | Self::Renew { .. })
    }
}

/// People write a space after a comma.
#[expect(clippy::unnecessary_wraps, reason = "the signature of all parsers")]
fn list_item(text: &str) -> Result<String, Infallible> {
    Ok(text.trim().to_owned())
}

/// A token must last until it has been copied to its client.
const SHORTEST: Duration = Duration::from_mins(1);

/// Every clock can add this.
const LONGEST: Duration = Duration::from_secs(u32::MAX as u64 * 86_400);

/// The time until a token expires; `None` for never.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lifetime(Option<Duration>);

impl FromStr for Lifetime {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "never" {
            return Ok(Self(None));
        }
        let period = parse_period(text).ok();
        let period = period.filter(|period| (SHORTEST..=LONGEST).contains(period));
        let lifetime = period.ok_or(
            "write a period of a minute or more with its unit (m, h, d, w), such as 90d, or never",
        )?;
        Ok(Self(Some(lifetime)))
    }
}

pub(crate) fn run(
    mut command: TokenCommand,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    limit_to_own_tokens(&mut command)?;
    let config = configuration::load_for_cluster_command(path)?;
    owner::act_as_owner(&config)?;
    process::block_on(execute(&config, command, output))?;
    Ok(ExitCode::SUCCESS)
}

/// A remote client that is no administrator sees and changes only its own tokens, and the robots of its namespaces.
fn limit_to_own_tokens(command: &mut TokenCommand) -> Result<()> {
    use TokenCommand::{Create, List, Renew, Revoke};
    let Some(caller) = caller::get().filter(|_| !caller::has(Right::Administer)) else {
        return Ok(());
    };
    let owner = match command {
        Create { owner: None, .. } if caller.administered().is_some() => return Ok(()),
        Create { owner, .. } | List { owner } => Some(owner),
        Renew { token, .. } | Revoke(token) => Some(&mut token.owner),
        _ => None,
    };
    if owner.is_some_and(|it| it.get_or_insert_with(|| caller.user().to_owned()) == caller.user()) {
        return Ok(());
    }
    caller::permit(caller.check(Right::Administer))
}

async fn execute(config: &Config, command: TokenCommand, output: &Output) -> Result<()> {
    let writes = !matches!(command, TokenCommand::List { .. });
    let clock = log::clock(config).await;
    let (store, now) = (store::open(config, writes).await, clock());
    let files = match &store {
        Ok(store) => Ok(TokenFiles::new(Arc::clone(store), Arc::clone(&clock))),
        Err(error) => Err(format!("{error:#}")),
    };
    let revokes = matches!(command, TokenCommand::Revoke { .. });
    let tokens = log::open(config, files, revokes);
    match command {
        TokenCommand::Create {
            name,
            owner,
            repositories,
            actions,
            expires,
        } => {
            let new = NewAccessToken {
                is_named_by_rules: false,
                name,
                owner,
                repositories,
                actions,
                expires: expiry(expires, now)?,
                creator: operator(),
                groups: Vec::new(),
            };
            create(config, tokens.await?, new, false, output).await?;
        }
        TokenCommand::Renew { token, expires } => {
            let expires = expiry(expires, now)?;
            renew(config, tokens.await?, &token, expires, output).await?;
        }
        TokenCommand::List { owner } => {
            list(config, &tokens.await?, owner, output.is_json, now).await?;
            if let Err(error) = store {
                warn(&format!("{NOT_LISTED}: {error:#}"));
            }
        }
        TokenCommand::Revoke(token) => revoke(config, &tokens.await?, &token, now, output).await?,
        TokenCommand::Reviewed => {
            store.context(NEEDS_STORAGE)?;
            tokens.await?.admin.end_review().await?;
            output.report("the tokens count as reviewed", &json!({"reviewed": true}))?;
        }
        TokenCommand::Logout { user } => {
            let sessions = EndedSessions::new(store.context(NEEDS_STORAGE)?, true, clock);
            log_out(config, &sessions, &user, output).await?;
        }
    }
    Ok(())
}

/// The name may be that of a removed user, so an unknown one is no error.
async fn log_out(
    config: &Config,
    sessions: &EndedSessions,
    user: &str,
    output: &Output,
) -> Result<()> {
    sessions.end_all(user).await?;
    // Sessions have their time in whole seconds, so a login within this second is ended too.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let is_unknown = match &config.auth {
        _ if user.starts_with(OIDC_PREFIX) => false,
        AuthSettings::Htpasswd { path, .. } => {
            HtpasswdFile::open(path).is_ok_and(|users| !users.has(user))
        }
        _ => true,
    };
    let fields = json!({"user": user, "known": !is_unknown});
    if is_unknown {
        warn(&format!(
            "there is no password user {user:?}; only the sessions of a removed user of that name are ended. \
             For a user of single sign-on, write {OIDC_PREFIX}{user}"
        ));
        output.finish(&fields, Ok(()))
    } else {
        output.report(format!("the sessions of {user} are ended"), &fields)
    }
}

fn token_owner<'a>(
    config: &'a Config,
    name: Option<&'a str>,
    administered: Option<&'a NamePatterns>,
) -> Option<TokenOwner<'a>> {
    let oidc = config.ui.oidc.as_ref();
    name.map(|name| TokenOwner {
        name,
        oidc,
        administered,
    })
}

async fn revoke(
    config: &Config,
    tokens: &TokenLog,
    token: &NamedToken,
    now: SystemTime,
    output: &Output,
) -> Result<()> {
    let administered = caller::administered();
    let (token, owner) = token.resolve(config, administered.as_ref());
    let revoked = tokens.admin.revoke(&token, owner, &operator(), now).await?;
    let id = revoked.id.to_string();
    let fields = json!({"revoked": id, "stored": revoked.is_stored});
    let name = if token == id { revoked.name } else { token };
    output.report(format!("token {name} ({id}) is revoked"), &fields)?;
    if tokens.detached.is_some() {
        warn(
            "a running registry finds the revocation in the storage within 30 s, in read-only mode within 2 s",
        );
    }
    warn_unless_stored(config, revoked.is_stored);
    Ok(())
}

fn warn_unless_stored(config: &Config, is_stored: bool) {
    if is_stored {
        return;
    }
    if roadstead_server::wiring::metadata::is_cluster(config) {
        warn(
            "the change is not in the storage yet: this command does not reach it, and no registry has confirmed a copy. \
            The next registry that runs makes one. Until then, a node that starts without a quorum learns \
            of a revocation only from a member that has it, and of a new token not at all: start a node now",
        );
    } else {
        warn(
            "the change is in sessions.redb, but not in the storage yet: this command does not reach it, or runs as another \
            user than the registry. The registry makes the copy when it runs",
        );
    }
}

fn expiry(lifetime: Lifetime, now: SystemTime) -> Result<Option<SystemTime>> {
    let Some(lifetime) = lifetime.0 else {
        return Ok(None);
    };
    let expires = now.checked_add(lifetime);
    expires.context("--expires: the time is too long").map(Some)
}

/// For the audit log.
fn operator() -> String {
    match caller::get() {
        Some(caller) => caller.user().to_owned(),
        None => format!("command line on {}", roadstead_server::host_name()),
    }
}

async fn renew(
    config: &Config,
    tokens: TokenLog,
    token: &NamedToken,
    expires: Option<SystemTime>,
    output: &Output,
) -> Result<()> {
    let all = checked_list(config, &tokens).await?;
    let administered = caller::administered();
    let (token, owner) = token.resolve(config, administered.as_ref());
    let new = match all.renewable(&token, owner).as_slice() {
        [old] => NewAccessToken::like(&old.token, expires, operator()),
        [] => bail!("there is no token {token:?} to renew; after a revocation, create a new one"),
        _ => bail!("several owners have a token {token:?}; add --owner, or name it by its id"),
    };
    create(config, tokens, new, true, output).await
}

/// Prints nothing but the token to the standard output, so that scripts can store it.
async fn create(
    config: &Config,
    tokens: TokenLog,
    mut new: NewAccessToken,
    renews: bool,
    output: &Output,
) -> Result<()> {
    if let Some(reason) = tokens.detached {
        bail!(reason);
    }
    if let Some(caller) = caller::get() {
        new = caller::permit(caller.permitted_token(new).await)?;
    } else if let Err(reason) = new.follow_rules(config.access.as_ref()) {
        bail!(reason);
    }
    if let Some(owner) = &new.owner {
        log::check_owner(config, owner)?;
    }
    let user = new.owner.clone().unwrap_or_else(|| new.name.clone());
    let warnings = scope_warnings(config, &new);
    let owner = new.owner.clone();
    let expires = new.expires.and_then(output::rfc3339);
    let end = new
        .expires
        .and_then(|time| TimeFormat::Minute.checked(time));
    let created = if renews {
        tokens.admin.renew(new).await?
    } else {
        tokens.admin.create(new).await?
    };
    let (name, secret) = (created.name, created.secret.expose());
    let text = if output.is_json {
        let (id, stored) = (created.id.to_string(), created.is_stored);
        json!({"token": secret, "user": user, "id": id, "name": name, "owner": owner, "expires": expires, "stored": stored})
            .to_string()
    } else {
        secret.to_owned()
    };
    output::secret_line(&text)
        .with_context(|| format!("could not print the new token {name}; revoke it"))?;
    output::note(format!(
        "Use it as the password: docker login -u {user}. It is not shown again."
    ));
    // An operator who meant months by `6m` sees it here.
    if let Some(end) = end {
        output::note(format!("It expires at {end}."));
    }
    if renews {
        output::note(format!(
            "It is listed as {name}. The old token works until it expires or is revoked."
        ));
    }
    for warning in warnings {
        warn(&warning);
    }
    warn_unless_stored(config, created.is_stored);
    Ok(())
}

/// These are no errors: rules may change, and one for anonymous clients may allow the pulls.
fn scope_warnings(config: &Config, new: &NewAccessToken) -> Vec<String> {
    let denied = config
        .access
        .as_ref()
        .zip(new.owner.as_ref())
        .map(|(rules, owner)| {
            roadstead_auth::scope_warnings(rules, owner, &new.repositories, &new.actions)
        });
    let mut warnings = denied.unwrap_or_default();

    for pattern in &new.repositories {
        if let Some(hint) = typed_names::host_hint(config, pattern) {
            warnings.push(format!("the token names {pattern}: {hint}"));
        }
    }

    if new.pushes_without_pull() {
        let text = "a push needs the action pull, too, so the token can push only where anonymous clients may pull; \
            revoke it, and create it with --actions pull,push";
        warnings.push(text.to_owned());
    }
    warnings
}

async fn checked_list(config: &Config, tokens: &TokenLog) -> Result<TokenList> {
    let mut all = tokens.admin.list().await?;
    if let AuthSettings::Htpasswd { path, .. } = &config.auth
        && let Ok(users) = AccountSource::watch(path.clone())
    {
        all.check_owners(&users.current().await);
    }
    Ok(all)
}

async fn list(
    config: &Config,
    tokens: &TokenLog,
    owner: Option<String>,
    json: bool,
    now: SystemTime,
) -> Result<()> {
    let all = checked_list(config, tokens).await?;
    let administered = caller::administered();
    let owner = token_owner(config, owner.as_deref(), administered.as_ref());
    let rows = list::rows(&all, owner, now);
    let text = if json {
        list::json(&rows).to_string()
    } else {
        list::text(&rows)
    };
    output::line(text)?;
    if let Some(notice) = list::review_notice(&rows) {
        warn(&notice);
    }
    if let Some(reason) = &all.storage_failure {
        warn(&format!("{NOT_LISTED}: {reason}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifetimes_have_a_unit() {
        let days = |days: u64| Ok(Lifetime(Some(Duration::from_secs(days * 86_400))));
        assert_eq!("90d".parse(), days(90));
        assert_eq!("2w".parse(), days(14));
        assert_eq!("7 days".parse(), days(7));
        assert_eq!("48h".parse(), days(2));
        assert_eq!("1440m".parse(), days(1));
        assert_eq!("never".parse(), Ok(Lifetime(None)));
        for text in ["", "90", "0d", "-1d", "d", "6M", "5s", "99999999999d"] {
            assert!(text.parse::<Lifetime>().is_err(), "{text}");
        }
    }
}
