//! Events, and their envelope in exactly the CNCF registry's format.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use roadstead_oci::{Descriptor, Digest, Name, Reference, Tag};
use roadstead_util::parse_time;
use serde::ser::{Error as _, SerializeMap};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::ser::PrettyFormatter;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use uuid::Uuid;

pub use roadstead_config::EventAction as EventKind;

/// The CNCF registry's indentation.
const INDENT: &[u8] = b"   ";

/// How long an event that cannot be delivered is kept: time enough to notice the warning, and to repair the endpoint.
const KEPT_FOR: Duration = Duration::from_hours(7 * 24);

/// Whether the event in this envelope is old enough to be dropped.
pub(crate) fn is_expired(envelope: &[u8], now: SystemTime) -> bool {
    time_of(envelope).is_some_and(|then| now.duration_since(then).unwrap_or_default() > KEPT_FOR)
}

/// When the event in this envelope happened.
pub(crate) fn time_of(envelope: &[u8]) -> Option<SystemTime> {
    let envelope: serde_json::Value = serde_json::from_slice(envelope).ok()?;
    parse_time(envelope["events"][0]["timestamp"].as_str()?)
}

/// Whether the event in this envelope is a pull. Whole queues are searched, so only the action is decoded.
pub(crate) fn is_pull(envelope: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Envelope {
        events: [Action; 1],
    }
    #[derive(Deserialize)]
    struct Action {
        action: String,
    }

    serde_json::from_slice::<Envelope>(envelope)
        .is_ok_and(|envelope| envelope.events[0].action == EventKind::Pull.as_str())
}

/// An event in the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Event {
    /// Identifies the event: an endpoint may receive it twice.
    pub id: Uuid,
    /// When it happened.
    #[serde(serialize_with = "rfc3339")]
    pub timestamp: OffsetDateTime,
    /// The kind of event.
    #[serde(serialize_with = "action")]
    pub action: EventKind,
    /// The affected content.
    pub target: EventTarget,
    /// The request that caused it.
    pub request: EventRequest,
    /// The authenticated user.
    pub actor: EventActor,
    /// The node that handled the request.
    pub source: EventSource,
}

/// The affected content. Empty, zero and absent fields are left out of the envelope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventTarget {
    /// Media type of the content; empty for a deletion.
    pub media_type: String,
    /// Bytes of the content; sent as `size` and, for old consumers, as `length`.
    pub size: u64,
    /// Absent if a tag or a repository was deleted.
    pub digest: Option<Digest>,
    /// The repository.
    pub repository: Name,
    /// The source repository of a mount.
    pub from_repository: Option<Name>,
    /// URL of the content; empty for a deletion.
    pub url: String,
    /// The pushed, pulled or deleted tag.
    pub tag: Option<Tag>,
    /// The descriptors in a manifest, with `events.includereferences`.
    pub references: Vec<Descriptor>,
    /// The digest that an overwritten or deleted tag had. Not in `digest`: there, receivers written for the CNCF registry
    /// would take it for a deleted manifest.
    pub previous_digest: Option<Digest>,
}

impl EventTarget {
    /// Only the repository; the caller fills in the rest.
    pub fn in_repository(repository: Name) -> Self {
        Self {
            media_type: String::new(),
            size: 0,
            digest: None,
            repository,
            from_repository: None,
            url: String::new(),
            tag: None,
            references: Vec::new(),
            previous_digest: None,
        }
    }

    /// Only the repository, and a tag or a digest.
    pub fn of(repository: &Name, reference: &Reference) -> Self {
        let mut target = Self::in_repository(repository.clone());
        match reference.clone() {
            Reference::Tag(tag) => target.tag = Some(tag),
            Reference::Digest(digest) => target.digest = Some(digest),
        }
        target
    }
}

/// The request that caused an event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventRequest {
    /// The request's id in the log.
    pub id: String,
    /// The client's address, with or without a port.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub addr: String,
    /// The registry's host name in the request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// The HTTP method.
    pub method: String,
    /// The client's `User-Agent`.
    #[serde(rename = "useragent")]
    pub user_agent: String,
}

/// The user of a request. The CNCF registry sends only the name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventActor {
    /// Empty without authentication.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The name of the access token; empty without one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub token: String,
}

/// The node that handled a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct EventSource {
    /// Host name and port.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub addr: String,
    /// Id of the process, new after each start.
    #[serde(rename = "instanceID", skip_serializing_if = "String::is_empty")]
    pub instance_id: String,
}

impl Event {
    /// The envelope with this event, for all endpoints. Fails if the year of the timestamp does not have four
    /// digits.
    pub(crate) fn envelope(&self) -> Result<Bytes, serde_json::Error> {
        #[derive(Serialize)]
        struct Envelope<'a> {
            events: [&'a Event; 1],
        }
        let mut json = Vec::with_capacity(1024);
        let formatter = PrettyFormatter::with_indent(INDENT);
        let mut serializer = serde_json::Serializer::with_formatter(&mut json, formatter);
        Envelope { events: [self] }.serialize(&mut serializer)?;
        let json = String::from_utf8_lossy(&json);
        Ok(escape(&roadstead_util::mask_tokens(&json)).into())
    }
}

/// Go's encoder escapes these for HTML and JavaScript. In valid JSON they occur only in
/// strings.
const ESCAPED: [char; 5] = ['<', '>', '&', '\u{2028}', '\u{2029}'];

fn escape(json: &str) -> String {
    let escape = |it: char| format!("\\u{:04x}", u32::from(it));
    let replace = |json: String, it: char| json.replace(it, &escape(it));
    ESCAPED.into_iter().fold(json.to_owned(), replace)
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn action<S: Serializer>(action: &EventKind, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(action.as_str())
}

fn rfc3339<S: Serializer>(time: &OffsetDateTime, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&time.format(&Rfc3339).map_err(S::Error::custom)?)
}

/// Writes a field unless it has the default value, as the CNCF registry does by Go's `omitempty`.
fn omit_empty<M: SerializeMap, T>(map: &mut M, key: &str, value: &T) -> Result<(), M::Error>
where
    T: Serialize + Default + PartialEq,
{
    if *value == T::default() {
        return Ok(());
    }
    map.serialize_entry(key, value)
}

/// A target with the CNCF registry's field names, in its order.
impl Serialize for EventTarget {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let references: Vec<_> = self.references.iter().map(Referenced).collect();
        let mut map = serializer.serialize_map(None)?;
        omit_empty(&mut map, "mediaType", &self.media_type)?;
        omit_empty(&mut map, "size", &self.size)?;
        omit_empty(&mut map, "digest", &self.digest)?;
        omit_empty(&mut map, "length", &self.size)?;
        map.serialize_entry("repository", &self.repository)?;
        omit_empty(&mut map, "fromRepository", &self.from_repository)?;
        omit_empty(&mut map, "url", &self.url)?;
        omit_empty(&mut map, "tag", &self.tag.as_ref().map(Tag::as_str))?;
        omit_empty(&mut map, "references", &references)?;
        omit_empty(&mut map, "previousDigest", &self.previous_digest)?;
        map.end()
    }
}

/// A descriptor in the CNCF registry's order, which differs from the distribution specification's.
#[derive(PartialEq)]
struct Referenced<'a>(&'a Descriptor);

impl Serialize for Referenced<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (it, mut map) = (self.0, serializer.serialize_map(None)?);
        let annotations = it.annotations.as_ref().filter(|all| !all.is_empty());
        omit_empty(&mut map, "mediaType", &it.media_type)?;
        omit_empty(&mut map, "size", &it.size)?;
        map.serialize_entry("digest", &it.digest)?;
        omit_empty(&mut map, "urls", &it.urls.as_deref().unwrap_or_default())?;
        omit_empty(&mut map, "annotations", &annotations)?;
        omit_empty(&mut map, "platform", &it.platform)?;
        omit_empty(&mut map, "artifactType", &it.artifact_type)?;
        map.end()
    }
}

#[cfg(test)]
mod tests;
