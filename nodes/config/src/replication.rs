//! `replication`: the sites and registries whose images are copied here. Roadstead's own.

use std::time::Duration;

use roadstead_oci::Name;

use crate::findings::Findings;
use crate::mirror::{MirrorCredentials, MirrorSettings};
use crate::mistake::{Mistake, Warning};
use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};
use crate::{patterns, url};

/// Another Roadstead reports its changes, so a full comparison only finds changes that bypassed it.
const COMPARISON_INTERVAL: Duration = Duration::from_hours(24);
/// A listing is the only way to learn of another registry's pushes, and costs it a request for each tag.
const LISTING_INTERVAL: Duration = Duration::from_mins(10);

/// So many records take some hundred megabytes of memory.
const MAX_RECORDS: usize = 1_000_000;

/// As a label of a host name: the names of sites are labels of metrics and parts of paths.
const LONGEST_NAME: usize = 63;

/// A smaller bandwidth without a unit copies no image: the unit was forgotten.
const PLAUSIBLE_BARE_BYTES: i64 = 10_000;

/// Settings under `replication`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationSettings {
    /// `site` (lower-case name): the name of this site; the same at all its nodes. Without peers, the site only reports
    /// its changes to others. Required.
    pub site: String,
    /// In the order of the file.
    pub peers: Vec<PeerSettings>,
    /// `maxrecords` (number): limits memory use: once this site has this many tags and untagged manifests, it copies no
    /// new ones. Deleted ones count for 90 days. Clients can still push. Default: 1000000.
    pub max_records: usize,
}

/// An entry of `replication.peers`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerSettings {
    /// The key of the entry.
    pub name: String,
    /// `remoteurl` (URL): URL of the peer. Its host name must never lead to this site. Required.
    /// `{username,password,passwordfile,exec.command,exec.lifetime,token,realms,cacert,certificate,key}` (as in [`proxy`](#proxy)):
    /// the login at the peer, which needs the right to pull. Default: no login.
    /// `bandwidth` (size: `50MB`, `50MB/s`): bytes that the whole site copies from this peer in a second. The limit
    /// does not slow down clients' pulls. Default: no limit.
    pub remote: MirrorSettings,
    /// `interval` (duration): time between two full comparisons. Default: `24h` for a Roadstead with a `replication`
    /// section, else `10m`.
    pub interval: Option<Duration>,
    /// `tokens` (boolean): access tokens and their revocations apply at both sites. Both must set it. Default: false.
    pub tokens: bool,
    /// `account` (text): with `tokens`: the user as which the peer logs in here. Only this user can read the hashes of
    /// tokens. Default: the entry's name.
    pub account: String,
    /// `pull`. Empty only with `tokens`.
    pub pull: Vec<PullRule>,
}

/// An item of `replication.peers.*.pull`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullRule {
    /// `repositories` (list of patterns): names at the peer: `*` matches any text without a slash, `**` also slashes.
    /// Names without a star need no catalog. Required.
    pub repositories: Vec<String>,
    /// `tags` (list of patterns): tags to copy. Signatures and other referrers follow their image. Default: all, and
    /// images without a tag. The list is then empty.
    pub tags: Vec<String>,
    /// `prefix` (name): put before the peer's names: with `partner`, `apps/web` becomes `partner/apps/web`. Default:
    /// none.
    pub prefix: Option<Name>,
    /// `deletions` (`ignore`, `follow`): whether a client's deletion at the peer removes the copy. All rules that
    /// select the tag must say `follow`. Default: `ignore`.
    pub deletions: Deletions,
}

/// Values of `deletions`: the effect here of a client's deletion at the peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Deletions {
    /// The copy stays.
    #[default]
    Ignore,
    /// The copy is removed, and can be restored.
    Follow,
}

const DELETIONS: &[(&str, Deletions)] =
    &[("ignore", Deletions::Ignore), ("follow", Deletions::Follow)];

/// The settings of other sections that replication must not conflict with.
pub(crate) struct OtherSections<'a> {
    pub(crate) is_proxy: bool,
    pub(crate) host: Option<&'a str>,
    pub(crate) mirrors: &'a [MirrorSettings],
}

impl ReplicationSettings {
    /// The peer of this name.
    pub fn peer(&self, name: &str) -> Option<&PeerSettings> {
        self.peers.iter().find(|peer| peer.name == name)
    }

    /// Whether this user is the account of a peer with `tokens: true`.
    pub fn shares_tokens_with(&self, user: &str) -> bool {
        self.peers.iter().any(|it| it.tokens && it.account == user)
    }

    /// `None` without the key.
    pub(crate) fn read(reader: &mut SettingReader<'_>, others: &OtherSections<'_>) -> Option<Self> {
        if reader.is_blank("replication") {
            return None;
        }
        let section = &mut reader.below("replication");
        if others.is_proxy {
            let reason = "cannot be used together with proxy, which makes the whole registry a mirror; move proxy \
                          under mirrors";
            section.mistake("", reason);
        }
        let site = section.required("site", "write a name for this site, such as eu", site_name);
        if !section.items("peers").is_empty() {
            let reason = "write each peer under its name, without a dash, as in us: {remoteurl: https://us.example}";
            section.mistake("peers", reason);
        }
        let peers = section.each_entry("peers", |name, peer| {
            if site.as_deref() == Some(name) {
                let reason = "has the name of this site; list only the other sites as peers, or correct replication.site";
                peer.mistake("", reason);
            }
            PeerSettings::read(name, peer, others)
        });
        Some(Self {
            max_records: section.read_or("maxrecords", scalar::positive, MAX_RECORDS),
            site: site?,
            peers: peers.into_iter().flatten().collect(),
        })
    }
}

impl PeerSettings {
    /// The time between two full comparisons with a peer that reports its changes.
    pub fn comparison_interval(&self) -> Duration {
        self.interval.unwrap_or(COMPARISON_INTERVAL)
    }

    /// The time between two listings of a peer that does not.
    pub fn listing_interval(&self) -> Duration {
        self.interval.unwrap_or(LISTING_INTERVAL)
    }

    fn read(name: &str, peer: &mut SettingReader<'_>, others: &OtherSections<'_>) -> Option<Self> {
        if let Err(invalid) = site_name(name) {
            peer.mistake("", invalid.reason);
            return None;
        }
        let example = "write the peer's URL, such as https://us.registry.example";
        let remote_url = peer.required("remoteurl", example, url::parse);
        let bandwidth = peer.read("bandwidth", bytes_per_second);
        let remote = MirrorSettings::read_connection(peer, remote_url, bandwidth);
        let interval = peer.read("interval", period);
        let tokens = peer.flag("tokens");
        let account = peer.text("account");
        if account.is_some() && !tokens {
            let text = "has no effect without tokens: true; the login at the peer is username";
            peer.warning("account", text);
        }
        let pull = peer.each("pull", |rule| {
            if rule.located("").is_some() {
                rule.mistake(
                    "",
                    "write a rule in place of the pattern, as in {repositories: [\"team/**\"]}",
                );
                return None;
            }
            Some(PullRule::read(rule, others))
        });
        if !peer.is_set("pull") && !tokens {
            peer.missing("pull", "write rules, as in [{repositories: [\"team/**\"]}]");
        }
        let settings = Self {
            name: name.to_owned(),
            remote: remote?,
            interval,
            tokens,
            account: account.unwrap_or_else(|| name.to_owned()),
            pull,
        };
        settings.warn(peer, others);
        Some(settings)
    }

    fn warn(&self, peer: &mut SettingReader<'_>, others: &OtherSections<'_>) {
        let own = others.host;
        let address = self.remote.remote_url.as_str().trim_end_matches('/');
        if own.is_some_and(|own| own.trim_end_matches('/').eq_ignore_ascii_case(address)) {
            let text = "is this site's http.host, so this site may ask itself; write a name that leads only to the peer";
            peer.warning("remoteurl", text);
        }
        if self.tokens && self.remote.credentials == MirrorCredentials::Anonymous {
            let text = "needs a login, since the peer sends access tokens only to this site's account; write username \
                        and password";
            peer.warning("tokens", text);
        }
    }
}

impl PullRule {
    fn read(rule: &mut SettingReader<'_>, others: &OtherSections<'_>) -> Self {
        for key in ["tags", "prefix"] {
            if rule.node(key).is_some() && !rule.is_set(key) {
                rule.mistake(key, "is empty; write a value, or remove it");
            }
        }
        let (repositories, tags) = patterns::of_pull_rule(rule);
        let read = Self {
            repositories,
            tags,
            prefix: rule.read("prefix", prefix),
            deletions: rule.choice("deletions", DELETIONS).unwrap_or_default(),
        };
        let mut mirrors = others.mirrors.iter().filter_map(|it| it.prefix.as_ref());
        if let Some(mirror) = mirrors.find(|mirror| read.names_repositories_below(mirror)) {
            let reason = format!(
                "copies into {mirror}/, which is a mirror's cache; write another prefix in this rule, or remove the mirror"
            );
            rule.mistake("", reason);
        }
        read
    }

    /// Whether a pattern selects only names below this one. Wider patterns leave the mirrors' names out.
    fn names_repositories_below(&self, outer: &Name) -> bool {
        let prefix = self.prefix.as_ref().map(|prefix| format!("{prefix}/"));
        let (prefix, outer) = (prefix.unwrap_or_default(), format!("{outer}/"));
        let mut patterns = self.repositories.iter();
        patterns.any(|pattern| format!("{prefix}{pattern}/").starts_with(&outer))
    }
}

/// Makes mistakes of the section's unknown keys: without its `prefix` or `tags`, a rule would replace other tags than meant.
pub(crate) fn refuse_unknown_keys(findings: &mut Findings) {
    findings.warnings.retain(|warning| {
        let mistake = match warning {
            Warning::UnknownKey(it) if findings.anchor_holders.contains(&it.key) => return true,
            Warning::UnknownKey(it) if it.key.starts_with("replication.") => Mistake {
                reason: remedy(&it.key).to_owned(),
                ..it.clone()
            },
            Warning::UnknownVariable(name, meant)
                if name.starts_with("REGISTRY_REPLICATION_PEERS_") =>
            {
                let reason = "is not a setting; correct or remove the variable";
                Mistake::of_variable(name, reason).suggest(meant.clone())
            }
            _ => return true,
        };
        findings.mistakes.push(mistake);
        false
    });
}

fn remedy(unknown: &str) -> &'static str {
    match unknown.rsplit('.').next().unwrap_or_default() {
        "push" => "is not a setting; a site only pulls, so write this rule under pull at the peer",
        "url" | "endpoint" | "host" => "is not a setting; write remoteurl",
        "repositories" | "tags" | "prefix" | "deletions" => {
            "is not a setting at this level; write it in a rule under a peer's pull"
        }
        "remoteurl" | "pull" | "bandwidth" | "interval" | "tokens" | "username" | "password" => {
            "is not a setting at this level; write it below the name of a peer, under replication.peers"
        }
        "tls" | "cert" | "clientcert" | "clientkey" | "ca" => {
            "is not a setting; write cacert for the peer's CA, and certificate and key for a client certificate"
        }
        "insecure" | "skipverify" | "tlsverify" => {
            "is not a setting; name the peer's CA in cacert, or write an http:// URL"
        }
        _ => "is not a setting; correct its spelling or indentation, or remove it",
    }
}

fn site_name(text: &str) -> Result<String, InvalidValue> {
    let is_name = |text: &str| {
        text.len() <= LONGEST_NAME && !text.contains('/') && text.parse::<Name>().is_ok()
    };
    if is_name(text) {
        return Ok(text.to_owned());
    }
    let meant = text.to_lowercase().replace(' ', "-");
    let example = if is_name(&meant) { &meant } else { "eu-west" };
    Err(InvalidValue::new(format!(
        "is not a name for a site; write up to {LONGEST_NAME} lower-case letters and digits, with . _ - between them, \
         such as {example}"
    )))
}

fn prefix(text: &str) -> Result<Name, InvalidValue> {
    text.trim_matches('/').parse().map_err(|_not_a_name| {
        InvalidValue::new(
            "is not the beginning of a repository's name; write lower-case letters and digits with . _ - / between \
             them, without stars, such as partner",
        )
    })
}

fn period(text: &str) -> Result<Duration, InvalidValue> {
    match scalar::missing_unit(text) {
        Some(_) => Err(InvalidValue::new(
            "has no unit; write for example 30s, 10m or 24h",
        )),
        None => scalar::positive_duration(text),
    }
}

/// `50MB` or `50MB/s`. Links are sold in bits, which would be read as eight times as much.
fn bytes_per_second(text: &str) -> Result<u64, InvalidValue> {
    let size = text.strip_suffix("/s").or_else(|| text.strip_suffix("ps"));
    let is_bits = size.is_some_and(|size| size.ends_with('b'));
    if is_bits || text.to_lowercase().contains("bit") {
        let reason = "counts bits; write bytes in a second: 100 Mbit/s is 12.5MB";
        return Err(InvalidValue::new(reason));
    }
    if let Ok(bytes @ 1..PLAUSIBLE_BARE_BYTES) = scalar::integer(text) {
        let reason = format!("has no unit, and counts bytes; write for example {bytes}MB");
        return Err(InvalidValue::new(reason));
    }
    scalar::size(size.unwrap_or(text))
}

#[cfg(test)]
mod tests;
