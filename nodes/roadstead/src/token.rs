//! `roadstead token`: creates, lists and revokes access tokens.

mod list;
mod log;
pub(crate) mod socket;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use roadstead_config::{Config, parse_period};
use roadstead_registry::NewAccessToken;
use roadstead_telemetry::system_clock;

use crate::{configuration, wiring};
use log::TokenLog;

#[derive(Debug, Args)]
pub(crate) struct TokenArguments {
    /// The configuration file of the registry or of a node.
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token, and print it. It is shown only once.
    ///
    /// A token of a user allows at most what that user may do at the time of use. Without an owner it belongs to a robot,
    /// and allows exactly these actions in these repositories.
    Create {
        /// The name in lists and logs: letters, digits, dots, dashes and underscores.
        name: String,
        /// The user whose rights limit those of the token.
        #[arg(long, value_name = "USER")]
        owner: Option<String>,
        /// Patterns as in access rules, separated by commas: `team/*` or `team/**`.
        #[arg(long, value_delimiter = ',', value_name = "PATTERNS")]
        repositories: Vec<String>,
        /// `pull`, `push`, `delete`, `catalog` or `*`, separated by commas. A push needs `pull` and `push`.
        #[arg(long, value_delimiter = ',')]
        actions: Vec<String>,
        /// The lifetime, such as `12h`, `90d` or `2w`, or `never`.
        #[arg(long, value_name = "LIFETIME")]
        expires: Lifetime,
    },
    /// List the tokens, also those that ended within the last 30 days.
    List {
        /// Only those of this user.
        #[arg(long, value_name = "USER")]
        owner: Option<String>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Revoke a token. All nodes refuse it within a second.
    Revoke {
        /// The name of the token, or its id.
        token: String,
        /// Only a token of this user.
        #[arg(long, value_name = "USER")]
        owner: Option<String>,
    },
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
        let lifetime =
            period.ok_or("write a period of a minute or more, such as 12h, 90d or 2w, or never")?;
        Ok(Self(Some(lifetime)))
    }
}

pub(crate) fn run(options: TokenArguments, command: TokenCommand) -> Result<ExitCode> {
    let config = configuration::load(options.config)?.config;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let tokens = log::open(&config).await?;
        let now = system_clock()();
        match command {
            TokenCommand::Create {
                name,
                owner,
                repositories,
                actions,
                expires,
            } => {
                let new = NewAccessToken {
                    name,
                    owner,
                    repositories,
                    actions,
                    expires: expiry(expires, now)?,
                    creator: operator(),
                    groups: Vec::new(),
                };
                create(&config, &tokens, new).await
            }
            TokenCommand::List { owner, json } => list(&tokens, owner, json, now).await,
            TokenCommand::Revoke { token, owner } => {
                let owner = owner.as_deref();
                let id = tokens.revoke(&token, owner, &operator(), now).await?;
                writeln!(std::io::stdout(), "token {token} ({id}) is revoked")?;
                Ok(ExitCode::SUCCESS)
            }
        }
    })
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
    format!("command line on {}", wiring::host_name())
}

/// Prints nothing but the token to the standard output, so that scripts can store it.
async fn create(config: &Config, tokens: &TokenLog, new: NewAccessToken) -> Result<ExitCode> {
    if let Some(owner) = &new.owner {
        log::check_owner(config, owner)?;
    }
    let user = new.owner.clone().unwrap_or_else(|| new.name.clone());
    let created = tokens.create(new).await?;
    writeln!(std::io::stdout(), "{}", created.secret.expose())?;
    writeln!(
        std::io::stderr(),
        "Use it as the password: docker login -u {user}. It is not shown again."
    )?;
    Ok(ExitCode::SUCCESS)
}

async fn list(
    tokens: &TokenLog,
    owner: Option<String>,
    json: bool,
    now: SystemTime,
) -> Result<ExitCode> {
    let all = tokens.list().await?;
    let mut records: Vec<_> = all.iter().collect();
    records.retain(|(_, record)| owner.is_none() || record.token.owner == owner);
    records
        .sort_by_key(|(id, record)| (record.token.owner.clone(), record.token.name.clone(), *id));
    let text = if json {
        list::json(&records, now).to_string()
    } else {
        list::text(&records, now)
    };
    writeln!(std::io::stdout(), "{text}")?;
    Ok(ExitCode::SUCCESS)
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
