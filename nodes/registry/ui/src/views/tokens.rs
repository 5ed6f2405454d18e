//! Access tokens: the list with the form for a new one, and the secret of a new one.

use std::time::SystemTime;

use askama::Template;
use roadstead_util::since_epoch;
use time::OffsetDateTime;

use crate::frame::Frame;

#[derive(Debug)]
pub struct TokenRow {
    pub id: String,
    pub name: String,
    /// Absent for a robot.
    pub owner: Option<String>,
    pub creator: String,
    pub repositories: Vec<String>,
    pub actions: Vec<String>,
    pub expires: Option<SystemTime>,
    pub last_used: Option<SystemTime>,
    pub status: TokenStatus,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenStatus {
    Valid,
    /// Valid, but from a restored copy of the storage, which may lack its revocation.
    Restored,
    OwnerRemoved,
    Expired,
    Revoked,
}

/// The fields for a new token, as they were typed.
#[derive(Debug, Default)]
pub struct TokenForm {
    pub name: String,
    pub repositories: String,
    pub actions: Vec<String>,
    pub days: String,
    pub is_robot: bool,
}

#[derive(Debug, Template)]
#[template(path = "tokens.html")]
pub struct TokensView<'a> {
    pub frame: &'a Frame,
    pub rows: Vec<TokenRow>,
    /// The first rows of the neighbouring pages.
    pub previous: Option<usize>,
    pub next: Option<usize>,
    /// Whether the visitor manages the tokens of all users, and robots.
    pub administers: bool,
    /// The longest life of a new token, if there is a limit.
    pub max_days: Option<u32>,
    pub form: TokenForm,
    /// Why no token was created.
    pub problem: Option<String>,
}

#[derive(Template)]
#[template(path = "token.html")]
#[expect(missing_debug_implementations, reason = "holds a secret")]
pub struct TokenSecretView<'a> {
    pub frame: &'a Frame,
    pub name: &'a str,
    pub secret: &'a str,
}

impl TokenRow {
    fn scope(&self) -> String {
        let actions = self.actions.join(", ").replace('*', "everything");
        format!("{actions} in {}", self.repositories.join(", "))
    }

    fn state(&self) -> String {
        let until = || {
            self.expires.map_or_else(
                || "no expiry".to_owned(),
                |expires| format!("until {}", day(expires)),
            )
        };
        match self.status {
            TokenStatus::Valid => until(),
            TokenStatus::Restored => format!("{}; restored, please review", until()),
            TokenStatus::OwnerRemoved => "owner removed".to_owned(),
            TokenStatus::Expired => "expired".to_owned(),
            TokenStatus::Revoked => "revoked".to_owned(),
        }
    }

    fn is_valid(&self) -> bool {
        matches!(self.status, TokenStatus::Valid | TokenStatus::Restored)
    }

    fn can_be_revoked(&self) -> bool {
        self.is_valid() || self.status == TokenStatus::OwnerRemoved
    }

    fn last_use(&self) -> String {
        self.last_used.map_or_else(|| "never".to_owned(), day)
    }
}

impl TokenForm {
    fn has(&self, action: &str) -> bool {
        self.actions.iter().any(|chosen| chosen == action)
    }
}

/// `2026-01-31`. The command line accepts expiries beyond the year 9999, where the calendar ends.
fn day(time: SystemTime) -> String {
    let since = since_epoch(time).try_into().unwrap_or(time::Duration::MAX);
    OffsetDateTime::UNIX_EPOCH
        .saturating_add(since)
        .date()
        .to_string()
}
