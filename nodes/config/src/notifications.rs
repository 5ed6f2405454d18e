//! `notifications`: HTTP endpoints that receive events of pushes, pulls and deletions.

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};

use crate::headers;
use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};
use crate::secret::Secret;
use crate::url::{self, HttpUrl};

/// The CNCF registry's `timeout` and `backoff`.
const SECOND: Duration = Duration::from_secs(1);
/// As in the CNCF registry.
const THRESHOLD: u32 = 10;

/// Settings under `notifications`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotificationSettings {
    /// `events.includereferences` (boolean): events about a manifest include its references. Default: false.
    pub include_references: bool,
    /// `endpoints`, without disabled ones and those without a valid URL.
    pub endpoints: Vec<Endpoint>,
    /// The names of disabled endpoints, which keep their undelivered events.
    pub disabled: Vec<String>,
}

/// An item of `notifications.endpoints`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// `name` (text): name in logs and metrics, and of its queue. Endpoints with the same name are numbered in order,
    /// so give them unique names before you disable or reorder endpoints. Default: the URL, shown without its path. See
    /// [`Endpoint::shown_name`].
    pub name: String,
    /// `url` (URL): receives events by `POST`. Required.
    pub url: HttpUrl,
    /// `headers` (map of lists): added to the requests; never logged.
    pub headers: Vec<(String, Vec<Secret>)>,
    /// `headerfiles` (map of paths): Roadstead only; further headers, each with the [file](security.md#secrets-in-files)
    /// that has its value.
    pub header_files: Vec<(String, PathBuf)>,
    /// `timeout` (duration): time for an answer. Default: `1s`, also for 0 or less.
    pub timeout: Duration,
    /// `threshold` (number): successive failures before a pause. Default: 10, also for 0 or less.
    pub threshold: u32,
    /// `backoff` (duration): length of the pause. Default: `1s`, also for 0 or less.
    pub backoff: Duration,
    /// `ordered` (boolean): Roadstead only; no event overtakes a [refused change](notifications.md#refused-events).
    /// Default: false.
    pub ordered: bool,
    /// `{ignoredmediatypes,ignore.mediatypes}` (lists of texts): media types for which no event is sent.
    pub ignored_media_types: Vec<String>,
    /// `ignore.actions` (list of words): `pull`, `push`, `mount`, `delete`.
    pub ignored_actions: Vec<EventAction>,
}

/// The action of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventAction {
    /// Content was read.
    Pull,
    /// Content was written.
    Push,
    /// A blob was mounted from another repository.
    Mount,
    /// Content was deleted.
    Delete,
}

const ACTIONS: &[(&str, EventAction)] = &[
    ("pull", EventAction::Pull),
    ("push", EventAction::Push),
    ("mount", EventAction::Mount),
    ("delete", EventAction::Delete),
];

impl EventAction {
    /// The name in the configuration.
    pub fn as_str(self) -> &'static str {
        let named = ACTIONS.iter().find(|(_, action)| *action == self);
        named.map_or("", |(name, _)| name)
    }
}

impl NotificationSettings {
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Self {
        let notifications = &mut reader.below("notifications");
        let include_references = notifications.flag("events.includereferences");
        let (mut names, mut disabled) = (HashSet::new(), Vec::new());
        let endpoints = notifications.each("endpoints", |endpoint| {
            let mut read = Endpoint::read(endpoint, &mut disabled)?;
            if !names.insert(read.name.clone()) {
                read.name = unused(&read.name, &names);
                names.insert(read.name.clone());
                let text = format!(
                    "another endpoint has this name; this one is called {:?}",
                    Endpoint::shown_name(&read.name)
                );
                endpoint.warning("name", text);
            }
            Some(read)
        });
        for name in &mut disabled {
            if names.contains(name) {
                *name = unused(name, &names);
            }
            names.insert(name.clone());
        }
        Self {
            include_references,
            endpoints,
            disabled,
        }
    }
}

/// The name with the smallest number that makes it unique: the same after each start.
fn unused(name: &str, names: &HashSet<String>) -> String {
    let numbered = (2..).map(|number| format!("{name} ({number})"));
    let mut unused = numbered.filter(|name| !names.contains(name));
    unused.next().unwrap_or_default()
}

/// As [`url::parse`], but a text with a path is not repeated: the path of a webhook is often its secret.
fn webhook_url(text: &str) -> Result<HttpUrl, InvalidValue> {
    let has_path = text.replacen("://", "", 1).contains('/');
    url::parse(text).map_err(|invalid| if has_path { invalid.hide() } else { invalid })
}

impl Endpoint {
    /// A name for logs and metrics. The path of a URL is replaced by a hash, which keeps the endpoints of one host apart.
    pub fn shown_name(name: &str) -> String {
        let url = name.split_once("://");
        match url.and_then(|(scheme, rest)| Some((scheme, rest.split_once('/')?))) {
            Some((scheme, (host, path))) if !path.is_empty() => {
                let hash = Digest::of(Algorithm::Sha256, name.as_bytes());
                format!("{scheme}://{host}/...{:.8}", hash.hex())
            }
            _ => name.to_owned(),
        }
    }

    /// `None` for a disabled endpoint, which may be incomplete, and for an endpoint without a valid URL.
    fn read(endpoint: &mut SettingReader<'_>, disabled_names: &mut Vec<String>) -> Option<Self> {
        let disabled = endpoint.flag("disabled");
        let url = endpoint.read_or_warn("url", "no events are sent there", webhook_url);
        if !disabled && !endpoint.is_set("url") {
            endpoint.warning(
                "",
                "has no url, so no events are sent; write the webhook's URL, or disabled: true",
            );
        }
        let name = endpoint.text("name");
        let headers = headers::read_secret(endpoint, "headers");
        let header_files = headers::read_files(endpoint, "headerfiles");
        let timeout = endpoint.read("timeout", second_by_default);
        let threshold = endpoint.read("threshold", |text| scalar::count_or(text, THRESHOLD));
        let backoff = endpoint.read("backoff", second_by_default);
        let ordered = endpoint.flag("ordered");

        let mut ignored_media_types = endpoint.list("ignoredmediatypes", scalar::text);
        ignored_media_types.extend(endpoint.list("ignore.mediatypes", scalar::text));
        let action = |text: &str| scalar::one_of(text, ACTIONS);
        let ignored_actions = endpoint.list_or_warn("ignore.actions", "it is left out", action);
        let name = name.or_else(|| url.as_ref().map(HttpUrl::to_string))?;
        if disabled {
            disabled_names.push(name);
            return None;
        }
        Some(Self {
            name,
            url: url?,
            headers,
            header_files,
            timeout: timeout.unwrap_or(SECOND),
            threshold: threshold.unwrap_or(THRESHOLD),
            backoff: backoff.unwrap_or(SECOND),
            ordered,
            ignored_media_types,
            ignored_actions,
        })
    }
}

fn second_by_default(text: &str) -> Result<Duration, InvalidValue> {
    match scalar::nanoseconds(text)? {
        ..=0 => Ok(SECOND),
        _ => scalar::duration(text),
    }
}

#[cfg(test)]
mod tests;
