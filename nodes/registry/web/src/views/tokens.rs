//! Access tokens: the list with the form for a new one, the questions before a change, and a new secret.

use std::time::{Duration, SystemTime};

use askama::Template;
use roadstead_metadata_client::AccessTokenRecord;
use roadstead_util::since_epoch;

use crate::format;
use crate::frame::Frame;

const DAY: u64 = 86_400;

/// Long enough to be seen by a user who is away for a week.
const NEAR_END: Duration = Duration::from_hours(14 * 24);

#[derive(Debug)]
pub(crate) struct TokenRow {
    pub id: String,
    pub record: AccessTokenRecord,
    pub expires: Option<SystemTime>,
    pub status: TokenStatus,
    /// It ends soon, and has no successor.
    pub needs_renewal: bool,
    pub is_renewed: bool,
    pub may_renew: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenStatus {
    Valid,
    /// Valid, but from a restored copy of the storage, which may lack its revocation.
    Restored,
    OwnerRemoved,
    Expired,
    Revoked,
}

/// The fields for a new token, as they were typed.
#[derive(Debug, Default)]
pub(crate) struct TokenForm {
    pub name: String,
    pub repositories: String,
    pub actions: Vec<String>,
    pub days: String,
    pub is_robot: bool,
}

#[derive(Debug, Template)]
#[template(path = "tokens.html")]
pub(crate) struct TokensView<'a> {
    pub frame: &'a Frame,
    pub rows: Vec<&'a TokenRow>,
    /// The rows of all pages, for the warning about tokens that expire soon.
    pub all: &'a [TokenRow],
    /// The first rows of the neighbouring pages.
    pub previous: Option<usize>,
    pub next: Option<usize>,
    /// Whether the visitor manages robots.
    pub administers: bool,
    /// The longest life of a new token, if there is a limit.
    pub max_days: Option<u32>,
    pub form: TokenForm,
    /// Why no token was created.
    pub problem: Option<String>,
}

/// Asks before a token is revoked or renewed.
#[derive(Debug, Template)]
#[template(path = "token-question.html")]
pub(crate) struct TokenQuestion<'a> {
    pub frame: &'a Frame,
    pub row: &'a TokenRow,
    /// The days of the new token, as they were typed. `None` for a revocation.
    pub renewal: Option<String>,
    pub max_days: Option<u32>,
    pub problem: Option<String>,
}

#[derive(Template)]
#[template(path = "token.html")]
pub(crate) struct TokenSecretView<'a> {
    pub frame: &'a Frame,
    pub name: &'a str,
    pub secret: &'a str,
    /// The token allows less than was asked for.
    pub warnings: Vec<String>,
    /// Whether it renews a token that is still valid.
    pub replaces: bool,
}

/// `a, b and c`
fn listed(items: &[&str]) -> String {
    match items {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => items.concat(),
    }
}

fn place(pattern: &str) -> String {
    match pattern.strip_suffix("**") {
        Some("") => "all repositories".to_owned(),
        Some(namespace) if namespace.ends_with('/') && !namespace.contains('*') => {
            format!("all of {namespace}")
        }
        _ => pattern.to_owned(),
    }
}

impl TokensView<'_> {
    fn ending(&self) -> Option<String> {
        let is_ending = |row: &&TokenRow| row.needs_renewal && row.may_renew;
        let ending = self.all.iter().filter(is_ending);
        let first = ending.clone().min_by_key(|row| row.expires)?;
        let name = &first.record.token.name;
        let left = format::left(self.frame.now, first.expires?);
        Some(match ending.count() {
            1 => format!("The token {name} expires in {left}."),
            count => format!(
                "{} expire soon, first {name} in {left}.",
                format::count(count, "token")
            ),
        })
    }
}

impl TokenRow {
    pub(crate) fn is_near_end(expires: SystemTime, now: SystemTime) -> bool {
        expires
            .duration_since(now)
            .is_ok_and(|left| left <= NEAR_END)
    }

    fn holder(&self) -> String {
        let robot = || format!("robot, created by {}", self.record.token.creator);
        self.record.token.owner.clone().unwrap_or_else(robot)
    }

    fn scope(&self) -> String {
        let token = &self.record.token;
        if token.actions.is_empty() {
            return "do what the access rules allow it".to_owned();
        }

        let places: Vec<String> = token.repositories.iter().map(|it| place(it)).collect();
        let places: Vec<&str> = places.iter().map(String::as_str).collect();
        if token.actions.iter().any(|action| action == "admin") {
            let is_whole = token.repositories.iter().any(|pattern| pattern == "**");
            let places = if is_whole {
                "the registry".to_owned()
            } else {
                listed(&places)
            };
            return format!("administer {places}");
        }

        let actions = token.actions.iter().map(|action| match action.as_str() {
            "*" if token.owner.is_some() => "act as its owner",
            "*" => "do everything",
            "catalog" => "list names",
            other => other,
        });
        let actions: Vec<&str> = actions.collect();
        format!("{} in {}", listed(&actions), listed(&places))
    }

    fn state(&self, frame: &Frame) -> String {
        let end = self.expires.map_or_else(
            || "never expires".to_owned(),
            |expires| format!("expires in {}", format::left(frame.now, expires)),
        );
        match self.status {
            TokenStatus::Valid if self.is_renewed => format!("renewed; {end}"),
            TokenStatus::Valid => end,
            TokenStatus::Restored => format!("{end}; restored, please review"),
            TokenStatus::OwnerRemoved => "owner removed".to_owned(),
            TokenStatus::Expired => "expired".to_owned(),
            TokenStatus::Revoked => "revoked".to_owned(),
        }
    }

    /// The command line accepts expiries beyond the year 9999, where the calendar ends.
    fn end(&self) -> Option<String> {
        let end = self
            .expires
            .filter(|it| since_epoch(*it).as_secs() / DAY < 8000 * 365);
        end.map(format::date)
    }

    fn tone(&self) -> &'static str {
        match self.status {
            TokenStatus::Valid if !self.needs_renewal => "",
            TokenStatus::Valid | TokenStatus::Restored => " warn",
            TokenStatus::OwnerRemoved | TokenStatus::Expired | TokenStatus::Revoked => " idle",
        }
    }

    pub(crate) fn is_valid(&self) -> bool {
        matches!(self.status, TokenStatus::Valid | TokenStatus::Restored)
    }

    pub(crate) fn can_be_revoked(&self) -> bool {
        self.is_valid() || self.status == TokenStatus::OwnerRemoved
    }

    /// Uses are recorded by the day, in UTC.
    fn last_use(&self, frame: &Frame) -> String {
        let day = |time| since_epoch(time).as_secs() / DAY;
        match self.record.last_used.map(SystemTime::from) {
            None => "never".to_owned(),
            Some(used) if day(used) >= day(frame.now) => "today".to_owned(),
            Some(used) => format::age(frame.now, used),
        }
    }
}

impl TokenForm {
    fn has(&self, action: &str) -> bool {
        self.actions.iter().any(|chosen| chosen == action)
    }
}
