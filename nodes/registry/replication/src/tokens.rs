//! `tokens: true`: asks a peer for its access tokens and revocations, and decides which callers get this site's.
//! `roadstead-tokens` merges them.

use std::time::Duration;

use bytes::Bytes;
use roadstead_auth::Granted;
use roadstead_config::{AuthSettings, MirrorCredentials, PeerSettings, ReplicationSettings};
use roadstead_oci::{Algorithm, Digest};
use roadstead_tokens::{AccessTokenCache, TakenTokens};
use roadstead_upstream::PullError;
use roadstead_util::system_clock;
use tokio::time::sleep;

use crate::peer::Peer;
use crate::status::StatusBoard;

/// How long a request waits for a change: as long as one for changed images.
pub const TOKENS_WAIT: Duration = Duration::from_secs(5);

/// Below `/v2/`.
pub const PATH: &str = "_roadstead/replication/tokens";

/// Ten thousand tokens with the longest texts.
const DOCUMENT_BYTES: usize = 64 << 20;

/// Between two requests, for a peer or a proxy that answers at once.
const PAUSE: Duration = Duration::from_millis(200);

/// Short, since a revoked token works here until the next request succeeds.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_mins(1);

/// Owners that the status names at most.
const NAMED: usize = 20;

/// Why this caller does not get the access tokens, with the remedy. It must be the account of a peer with `tokens: true`.
/// A user's access token does not count: its scope says nothing about other tokens.
pub fn tokens_refusal(settings: &ReplicationSettings, caller: Option<&Granted>) -> Option<String> {
    let site = &settings.site;
    let Some((caller, user)) = caller.and_then(|caller| Some((caller, caller.user()?))) else {
        return Some(format!(
            "the site {site} gives access tokens only to a peer that has logged in; it needs auth.htpasswd, and the \
             peer needs username and password"
        ));
    };
    let is_robot = caller.token().is_some() && user.starts_with("robot:");
    if caller.token_owner().is_none() && !is_robot {
        Some(format!(
            "the site {site} gives no access tokens to a login by a token of {user}; write that user's own password"
        ))
    } else if !settings.shares_tokens_with(user) {
        Some(format!(
            "the site {site} shares no access tokens with {user}; at {site}, write tokens: true in this site's entry \
             under replication.peers, and account: {user} unless that is the entry's name"
        ))
    } else {
        None
    }
}

/// Sentences for the log of each node's start.
pub(crate) fn warnings(peer: &PeerSettings, auth: &AuthSettings) -> Vec<&'static str> {
    let mut warnings = Vec::new();
    let url = &peer.remote.remote_url;
    if peer.tokens && url.is_plain() && !url.is_loopback() {
        warnings.push("access tokens are copied over http, so an attacker on the network path can add tokens to this site; use https in remoteurl");
    }
    if peer.tokens && !matches!(auth, AuthSettings::Htpasswd { .. }) {
        warnings.push("tokens: true copies no access token, since this site has no auth.htpasswd; add that section, or remove tokens");
    }
    warnings
}

/// Takes the peer's tokens and revocations until this future is dropped. Two nodes that do so at once do no harm.
pub(crate) async fn follow(
    peer: &Peer,
    site: &str,
    tokens: &AccessTokenCache,
    status: &StatusBoard,
) {
    let (name, mut last) = (peer.name.as_str(), None);
    let (mut reported, mut waiting) = (None, Vec::new());
    loop {
        let asked = system_clock()();
        let (taken, pause) = match ask(peer, &mut last).await {
            Ok(document) => {
                let taken = tokens.take_from_site(name, &document).await;
                (taken.map_err(|error| error.to_string()), None)
            }
            Err(error) => (Err(explain(peer, site, &error)), pause_for(&error)),
        };
        let error = taken.as_ref().map_or_else(|it| Some(it.clone()), left_out);
        match &error {
            _ if error == reported => {}
            Some(error) => {
                tracing::warn!(peer = name, %error, "could not take all access tokens and revocations from the peer; a token that was revoked there may still work here");
            }
            None => tracing::info!(peer = name, "access tokens arrive from the peer again"),
        }
        if let Ok(taken) = &taken {
            let owners: Vec<String> = taken.unknown_owners.iter().take(NAMED).cloned().collect();
            if owners != waiting && !owners.is_empty() {
                tracing::warn!(
                    peer = name,
                    users = owners.join(", "),
                    "the peer has access tokens of users that the htpasswd file of this site lacks; add the users, and their tokens work here, too"
                );
            }
            waiting = owners;
        }
        status.update(name, |status| {
            status.tokens_error.clone_from(&error);
            if taken.is_ok() {
                status.tokens_compared = Some(asked.into());
                status.tokens_without_owner.clone_from(&waiting);
            }
        });
        reported = error;
        let usual = if taken.is_ok() { PAUSE } else { RETRY_PAUSE };
        sleep(pause.unwrap_or(usual)).await;
    }
}

/// The peer's current document. An unchanged one counts again: its owners may be users here by now.
async fn ask(peer: &Peer, last: &mut Option<(Digest, Bytes)>) -> Result<Bytes, PullError> {
    let path = match last {
        Some((known, _)) => format!("{PATH}?known={known}"),
        None => PATH.to_owned(),
    };
    // Not by `Peer::ask`: revocations must not wait for a limit that copies have reached.
    let body = Box::pin(peer.registry.document(&path, DOCUMENT_BYTES)).await?;
    match last {
        Some((_, document)) if body.is_empty() => Ok(document.clone()),
        _ => {
            *last = Some((Digest::of(Algorithm::CANONICAL, &body), body.clone()));
            Ok(body)
        }
    }
}

fn pause_for(error: &PullError) -> Option<Duration> {
    match error {
        PullError::RateLimited { retry_after } => {
            retry_after.map(|pause| pause.clamp(RETRY_PAUSE, LONGEST_PAUSE))
        }
        _ => None,
    }
}

fn explain(peer: &Peer, site: &str, error: &PullError) -> String {
    let name = &peer.name;
    match (error, &peer.settings.remote.credentials) {
        (PullError::NotFound, _) => format!(
            "{name} offers no access tokens: it must be a Roadstead with a replication section, and with tokens: true \
             under replication.peers.{site}"
        ),
        (PullError::Denied(_), MirrorCredentials::Anonymous) => format!(
            "{name} gives access tokens only after a login; write username and password under replication.peers.{name}"
        ),
        (PullError::Denied(reason), _) => reason.clone(),
        (PullError::LoginRefused(reason), MirrorCredentials::Password { username, .. }) => format!(
            "the login at {name} does not work ({reason}); its htpasswd file needs the user {username}, with the \
             password in replication.peers.{name}"
        ),
        (error, _) => error.to_string(),
    }
}

fn left_out(taken: &TakenTokens) -> Option<String> {
    match (taken.unreadable, taken.too_many) {
        (0, 0) => None,
        (0, count) => Some(format!(
            "this site has too many access tokens for {count} more of the peer; revoke some that are not used"
        )),
        (count, _) => Some(format!(
            "this release cannot read {count} of the peer's access tokens; upgrade this site to the peer's release"
        )),
    }
}

#[cfg(test)]
mod tests {
    use roadstead_config::Config;

    use super::*;

    #[test]
    fn tokens_over_plain_http_or_without_users_get_a_warning() {
        let users = "auth: {htpasswd: {realm: r, path: /users}}";
        for (url, auth, tokens, expected) in [
            ("https://us.example", users, true, None),
            ("http://127.0.0.1:5000", users, true, None),
            ("http://eu:secret@LocalHost/", users, true, None),
            ("http://[::1]:5000", users, true, None),
            ("http://us.example", "", false, None),
            ("HTTP://localhost.example", users, true, Some("use https")),
            ("https://us.example", "", true, Some("auth.htpasswd")),
        ] {
            let yaml = format!(
                "version: 0.1\nstorage: inmemory\n{auth}\nreplication: {{site: eu, peers: {{us: \
                 {{remoteurl: '{url}', tokens: {tokens}, pull: [{{repositories: [a]}}]}}}}}}"
            );
            let config = Config::load(&yaml, []).unwrap().config;
            let found = warnings(&config.replication.unwrap().peers[0], &config.auth);
            assert_eq!(found.len(), usize::from(expected.is_some()), "{url}");
            assert!(expected.is_none_or(|it| found[0].contains(it)), "{url}");
        }
    }
}
