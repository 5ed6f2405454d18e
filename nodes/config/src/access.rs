//! `access`: permissions of users on repositories, beside `auth.htpasswd`. Roadstead's own.

use std::collections::BTreeMap;

use roadstead_oci::Name;

use crate::auth::{self, AuthSettings, Jwks};
use crate::oidc::{IssuerConnection, OIDC_PREFIX};
use crate::reader::{SettingReader, texts};
use crate::scalar::{self, InvalidValue};
use crate::{patterns, suggest, url};

/// Begins the name of a robot as a user. No user of an htpasswd file has a colon in the name.
pub const ROBOT_PREFIX: &str = "robot:";

/// Settings under `access`. Actions that no rule allows are denied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessSettings {
    /// `groups` (map of lists): users of each group.
    pub groups: BTreeMap<String, Vec<String>>,
    /// `rules`. Never empty, unless there are `identities`.
    pub rules: Vec<AccessRule>,
    pub identities: Vec<IdentityRule>,
}

/// An item of `access.rules`. It has at least one user, group or `anonymous`, and at least one action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessRule {
    /// `repositories` (list of globs): repositories of the rule. Required, except for `catalog` alone.
    pub repositories: Vec<String>,
    /// `users` (list of names): users of the rule; with `oidc:` before a name, [of the OIDC
    /// provider](single-sign-on.md#users-and-groups); with `robot:`, [a robot](tokens.md#robots-in-access-rules).
    /// `admins` (list of names): users who get the action `admin` in the rule's repositories. They become a rule of their
    /// own.
    pub users: Vec<String>,
    /// `groups` (list of names): groups of the rule, from `access.groups` or with `oidc:`.
    pub groups: Vec<String>,
    /// `anonymous` (boolean): also for clients without a login. Default: false.
    pub anonymous: bool,
    /// `actions` (list of words): `pull`, `push`, `delete`, `catalog`; `*` for these four; `audit` for auditors; `admin` for administrators. Required. Each once.
    pub actions: Vec<AccessAction>,
}

/// An item of `access.identities`: the rights of clients with an identity token of another service, such as a CI system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityRule {
    /// `issuer` (URL; with `jwks` or `discovery` any text): the claim `iss`. Required.
    pub issuer: String,
    /// `discovery` (URL): the issuer's `openid-configuration`, which names its keys. Default: below `issuer`.
    /// `cacert` (path): CA certificates to trust for the issuer, in addition to the system's; read once.
    /// `tokenfile` (path): bearer token for the host of `jwks`, `discovery` or `issuer`; read for each fetch.
    pub connection: IssuerConnection,
    /// `jwks` (path or URL): keys of the issuer. Default: published by the issuer.
    pub jwks: Option<Jwks>,
    /// `audience` (text): the claim `aud`. Required.
    pub audience: String,
    /// `claims` (map of patterns): claims that a token must have, each with a pattern for its value; `a.b` names a
    /// nested claim. An empty pattern is an error, and so is an empty `jwks` or `discovery` without the other.
    /// Required. Never empty.
    pub claims: BTreeMap<String, String>,
    /// `repositories` (list of globs): repositories of the rule. Required.
    pub repositories: Vec<String>,
    /// `actions` (list of words): as in `access.rules[]`. Required. Each once.
    pub actions: Vec<AccessAction>,
}

/// An action that a rule allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AccessAction {
    /// Read blobs, manifests and tags.
    Pull,
    /// Write them.
    Push,
    /// Delete them.
    Delete,
    /// List the repositories.
    Catalog,
    /// See who changed a tag, and its former images.
    Audit,
    /// Administer the repositories; with all of them, the registry.
    Admin,
}

impl AccessAction {
    /// `*` lacks `admin`: tokens from before that action must not gain it.
    const ALL: [Self; 4] = [Self::Pull, Self::Push, Self::Delete, Self::Catalog];

    /// An administrator can create a robot with any rights, so `admin` includes them all.
    const OF_ADMIN: [Self; 6] = [
        Self::Pull,
        Self::Push,
        Self::Delete,
        Self::Catalog,
        Self::Audit,
        Self::Admin,
    ];

    /// The actions that a rule names by this text. `None` if it is unknown.
    pub fn named(text: &str) -> Option<&'static [Self]> {
        let named = ACTIONS.iter().find(|(name, _)| *name == text);
        named.map(|(_, actions)| *actions)
    }

    /// The action in scopes and tokens of the token specification.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pull => "pull",
            Self::Push => "push",
            Self::Delete => "delete",
            Self::Catalog => "*",
            Self::Audit => "audit",
            Self::Admin => "admin",
        }
    }
}

const ACTIONS: &[(&str, &[AccessAction])] = &[
    ("pull", &[AccessAction::Pull]),
    ("push", &[AccessAction::Push]),
    ("delete", &[AccessAction::Delete]),
    ("catalog", &[AccessAction::Catalog]),
    ("*", &AccessAction::ALL),
    ("audit", &[AccessAction::Pull, AccessAction::Audit]),
    ("admin", &AccessAction::OF_ADMIN),
];

const WRITE_ACTIONS: &str = "write some of pull, push, delete, catalog, or *";
const WRITE_GLOBS: &str = "write globs, as in [\"team/**\"]";

impl AccessSettings {
    /// Whether a rule names this robot, or a group with it.
    pub fn names_robot(&self, name: &str) -> bool {
        let user = format!("{ROBOT_PREFIX}{name}");
        self.rules.iter().any(|rule| {
            let mut groups = rule
                .groups
                .iter()
                .filter_map(|group| self.groups.get(group));
            rule.users.contains(&user) || groups.any(|members| members.contains(&user))
        })
    }

    /// Whether the key is missing, or has only `blocked` below it.
    pub(crate) fn is_absent(reader: &SettingReader<'_>) -> bool {
        let only_blocks = matches!(reader.entries("access"), [(name, _)] if name == "blocked");
        reader.is_blank("access") || only_blocks
    }

    /// `None` if the section is absent: then `auth` alone decides.
    pub(crate) fn read(reader: &mut SettingReader<'_>, auth: &AuthSettings) -> Option<Self> {
        if Self::is_absent(reader) {
            return None;
        }
        // `auth.htpasswd` may be there with a mistake of its own, which is reported already.
        let names_htpasswd = reader.node("auth.htpasswd").is_some();
        if !names_htpasswd && !matches!(auth, AuthSettings::Htpasswd { .. }) {
            let reason = match auth {
                AuthSettings::Token(_) => {
                    "a token carries its own rights; remove access, or use auth.htpasswd"
                }
                _ => "needs auth.htpasswd, which identifies users",
            };
            reader.mistake("access", reason);
        }
        let access = &mut reader.below("access");
        let groups = groups(access);

        // Those of `admins` come last, so that the written rules keep their numbers.
        let mut of_admins = Vec::new();
        let mut rules = access.each("rules", |rule| {
            let others = ["users", "groups", "anonymous", "actions"];
            if rule.is_set("admins") && !others.iter().any(|key| rule.is_set(key)) {
                let repositories = patterns::of_access_rule(rule);
                return AccessRule::of_admins(rule, repositories);
            }

            let read = AccessRule::read(rule, &groups);
            of_admins.extend(AccessRule::of_admins(rule, read.repositories.clone()));
            Some(read)
        });
        rules.append(&mut of_admins);

        let identities = access.each("identities", IdentityRule::read);
        if access.items("rules").is_empty() && access.items("identities").is_empty() {
            access.missing("rules", "without rules every request would be denied");
        }
        Some(Self {
            groups,
            rules,
            identities,
        })
    }
}

fn groups(access: &mut SettingReader<'_>) -> BTreeMap<String, Vec<String>> {
    let groups = access.each_entry("groups", |name, group| {
        if name.is_empty() {
            group.mistake("", "a group needs a name");
        }
        (name.to_owned(), subjects(group, "", user))
    });
    groups.into_iter().collect()
}

impl AccessRule {
    fn read(rule: &mut SettingReader<'_>, known: &BTreeMap<String, Vec<String>>) -> Self {
        let read = Self {
            repositories: patterns::of_access_rule(rule),
            users: subjects(rule, "users", user),
            groups: subjects(rule, "groups", |text| group(text, known)),
            anonymous: rule.flag("anonymous"),
            actions: actions(rule),
        };
        let names = |key| rule.is_set(key);
        let has_users = names("users") || names("groups") || names("anonymous");
        let (has_repositories, has_actions) = (names("repositories"), names("actions"));
        if !has_users {
            rule.mistake(
                "",
                "applies to no user; write users, groups, or anonymous: true",
            );
        } else if !(names("users") || names("groups") || read.anonymous) {
            rule.mistake(
                "anonymous",
                "is false, and the rule has neither users nor groups; write true, or name some",
            );
        }
        if !has_actions {
            rule.missing("actions", WRITE_ACTIONS);
        } else if !has_repositories && read.actions != [AccessAction::Catalog] {
            rule.missing("repositories", WRITE_GLOBS);
        } else if !has_repositories && rule.node("repositories").is_some() {
            let reason =
                "is empty, so the catalog would list all repositories; write globs, or remove it";
            rule.mistake("repositories", reason);
        }

        if read.anonymous && read.actions.contains(&AccessAction::Admin) {
            rule.mistake("actions", "admin needs a login; remove it, or anonymous");
        }

        if read.users.iter().any(|user| is_everyone(user)) {
            warn_of_admin_for_all(rule, &read.actions);
        }

        let writes =
            |action: &AccessAction| matches!(action, AccessAction::Push | AccessAction::Delete);
        if read.anonymous && read.actions.iter().any(writes) {
            rule.warning("", "allows requests without a password to write");
        }
        read
    }

    /// The rule that `admins` stands for.
    fn of_admins(rule: &mut SettingReader<'_>, repositories: Vec<String>) -> Option<Self> {
        let users = subjects(rule, "admins", user);
        if users.is_empty() {
            return None;
        }

        // A rule without repositories applies to all.
        if repositories.is_empty() {
            let reason = "needs repositories, as in [\"team/**\"]";
            rule.mistake("admins", reason);
        }
        if users.iter().any(|user| is_everyone(user)) {
            warn_of_admin_for_all(rule, &AccessAction::OF_ADMIN);
        }

        Some(Self {
            repositories,
            users,
            actions: AccessAction::OF_ADMIN.to_vec(),
            ..Self::default()
        })
    }
}

impl IdentityRule {
    /// `None` after a mistake.
    fn read(rule: &mut SettingReader<'_>) -> Option<Self> {
        let jwks = rule.read("jwks", auth::jwks);
        let connection = IssuerConnection {
            token_file: rule.path("tokenfile"),
            ..IssuerConnection::read(rule)
        };
        let parse = if rule.is_blank("jwks") && rule.is_blank("discovery") {
            for key in ["jwks", "discovery"] {
                if rule.node(key).is_some() {
                    let reason = "is empty, so the keys at the issuer's URL would be trusted instead; write a value, or remove it";
                    rule.mistake(key, reason);
                }
            }
            discoverable_issuer
        } else {
            scalar::text
        };
        let issuer = rule.required("issuer", "write the claim iss of the tokens", parse);
        let from_plain_url = match (&jwks, &connection.discovery) {
            (Some(Jwks::Url(url)), _) | (None, Some(url)) => url.is_plain(),
            (Some(Jwks::File(_)), _) => false,
            (None, None) => issuer
                .as_ref()
                .is_some_and(|it| url::parse(it).is_ok_and(|it| it.is_plain())),
        };
        if from_plain_url {
            let text = "the keys are fetched over http: an attacker on the network path can forge tokens; use https";
            rule.warning("", text);
        }
        let name = "write the claim aud of the tokens, for example the host name of this registry";
        let audience = rule.required("audience", name, scalar::text);
        let claims = claims(rule);
        let repositories = patterns::of_access_rule(rule);
        if !rule.is_set("repositories") {
            rule.missing("repositories", WRITE_GLOBS);
        }
        let actions = actions(rule);
        if actions.is_empty() {
            rule.missing("actions", WRITE_ACTIONS);
        }
        if claims
            .values()
            .all(|pattern| pattern.trim_matches('*').is_empty())
        {
            warn_of_admin_for_all(rule, &actions);
        }

        Some(Self {
            issuer: issuer?,
            connection,
            jwks,
            audience: audience?,
            claims,
            repositories,
            actions,
        })
    }
}

fn warn_of_admin_for_all(rule: &mut SettingReader<'_>, actions: &[AccessAction]) {
    if actions.contains(&AccessAction::Admin) {
        rule.warning(
            "",
            "makes everyone who can log in there an administrator; list the administrators by name",
        );
    }
}

/// An empty claim is a mistake: templates leave one where a variable is not set.
fn claims(rule: &mut SettingReader<'_>) -> BTreeMap<String, String> {
    if rule.entries("claims").is_empty() {
        let what = "without it every client of the issuer would have these rights";
        rule.missing("claims", what);
    }
    let claims = rule.each_entry("claims", |name, claim| {
        if claim.is_blank("") {
            let reason = "is empty, so tokens with any value would have these rights; write a pattern, or remove the claim";
            claim.mistake("", reason);
        }
        Some((name.to_owned(), claim.text("")?))
    });
    claims.into_iter().flatten().collect()
}

fn discoverable_issuer(text: &str) -> Result<String, InvalidValue> {
    if !text.contains("://") {
        let reason = "is not a URL, so its keys cannot be discovered; write the URL in the claim iss, or set jwks";
        return Err(InvalidValue::new(reason).hide());
    }
    url::parse(text).map(|_url| text.to_owned())
}

fn actions(rule: &mut SettingReader<'_>) -> Vec<AccessAction> {
    let named = texts(rule, "actions", |text| scalar::one_of(text, ACTIONS));
    let mut actions: Vec<AccessAction> = named.into_iter().flatten().copied().collect();
    actions.sort_unstable();
    actions.dedup();
    actions
}

/// Whether the text names a user or a group of the OIDC provider.
fn is_of_provider(text: &str) -> bool {
    text.strip_prefix(OIDC_PREFIX)
        .is_some_and(|name| !name.is_empty())
}

fn robot(name: &str) -> Result<(), InvalidValue> {
    if is_token_name(name) {
        return Ok(());
    }
    Err(InvalidValue::new(
        "is not a robot's name; write it as in robot:ci or robot:team/ci, without patterns and without the number of a renewal",
    ))
}

/// Whether an access token can have this name. That of a robot may begin with a namespace and a slash.
pub fn is_token_name(name: &str) -> bool {
    const LONGEST: usize = 64;

    let (namespace, own) = match name.rsplit_once('/') {
        Some((namespace, own)) => (Some(namespace), own),
        None => (None, name),
    };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');

    name.len() <= LONGEST
        && !own.is_empty()
        && own.chars().all(is_plain)
        && namespace.is_none_or(|namespace| namespace.parse::<Name>().is_ok())
}

/// A robot, a user of the OIDC provider, or a name that a client can send: RFC 7617 ends it at the first colon.
fn user(text: &str) -> Result<String, InvalidValue> {
    if let Some(name) = text.strip_prefix(ROBOT_PREFIX) {
        return robot(name).map(|()| text.to_owned());
    }
    if text.contains(':') && !is_of_provider(text) || text.contains(char::is_control) {
        return Err(InvalidValue::new(
            "is not a user's name: it holds a colon or a control character",
        ));
    }
    if !is_of_provider(text) || is_everyone(text) {
        return Ok(text.to_owned());
    }
    match without_pattern(text)? {
        name if is_everyone(&name) => Err(InvalidValue::new(NO_PATTERNS)),
        name => Ok(name),
    }
}

fn is_everyone(name: &str) -> bool {
    name.strip_prefix(OIDC_PREFIX).unwrap_or(name) == "*"
}

const NO_PATTERNS: &str = "has a star, but names are not patterns; list the users or groups, or write users: \
    ['oidc:*'] for all. For a domain at Google, set ui.oidc.groupsclaim: hd and write groups: ['oidc:DOMAIN']. \
    A star that is part of a name is written [*]";

/// Refuses an `oidc:` name that looks like a pattern: a star at its end, or in an address. `*@example.com` would also admit
/// private accounts with such an address. Other stars are literal, since directories have groups such as `*Staff`.
fn without_pattern(name: &str) -> Result<String, InvalidValue> {
    let unmarked = name.replace("[*]", "_");
    if unmarked.ends_with('*') || unmarked.contains('*') && unmarked.contains('@') {
        return Err(InvalidValue::new(NO_PATTERNS));
    }
    Ok(name.replace("[*]", "*"))
}

/// A list of users or groups, with a warning for each star that may be meant as a pattern.
fn subjects(
    reader: &mut SettingReader<'_>,
    key: &str,
    parse: impl Fn(&str) -> Result<String, InvalidValue>,
) -> Vec<String> {
    for name in reader.texts(key).iter().map(|found| found.text) {
        if name.replace("[*]", "").contains('*') && !is_everyone(name) && parse(name).is_ok() {
            let text =
                format!("names are not patterns: {name:?} means only the name with that star");
            reader.warning(key, text);
        }
    }
    texts(reader, key, parse)
}

fn group(text: &str, known: &BTreeMap<String, Vec<String>>) -> Result<String, InvalidValue> {
    if known.contains_key(text) {
        return Ok(text.to_owned());
    }
    if is_of_provider(text) {
        return without_pattern(text);
    }
    let meant = suggest::nearest(text, known.keys().map(String::as_str)).map(str::to_owned);
    Err(InvalidValue::new("is not a group in access.groups").suggest(meant))
}

#[cfg(test)]
mod tests;
