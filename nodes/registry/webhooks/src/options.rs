//! Options of notifications, and their validation.

use std::path::PathBuf;

use http::{HeaderMap, StatusCode};
use roadstead_config::{Endpoint, NotificationSettings};
use roadstead_http_client::ServerUrl;

use crate::event::EventKind;
use crate::header;

/// The endpoints and their queues.
#[derive(Clone, derive_more::Debug)]
// Without the endpoints: a URL that is not validated yet may have a secret anywhere.
#[debug("Options({home:?})")]
pub struct NotificationOptions {
    /// The section `notifications`.
    pub settings: NotificationSettings,
    /// The media type of the first attempt. If an endpoint refuses it, the other one is tried. A configured
    /// `Content-Type` replaces both.
    pub envelope_type: EnvelopeType,
    /// Where the queues are kept.
    pub home: QueueLocation,
    /// Of each queue.
    pub limits: EventQueueLimits,
}

/// Bytes of a queue in memory.
const IN_MEMORY: u64 = 32 << 20;

/// Where the queues are kept.
#[derive(Debug, Clone)]
pub enum QueueLocation {
    /// A file on a local disk, created when there is an endpoint.
    File(PathBuf),
    /// For a registry without a local disk to write to. Each queue then holds 32 MiB at most, whatever the limits.
    Memory,
}

/// Limits of the queue of each endpoint. A full queue drops its oldest events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventQueueLimits {
    /// Events in a queue.
    pub events: u64,
    /// Bytes of envelopes in a queue.
    pub bytes: u64,
}

impl EventQueueLimits {
    pub(crate) fn at(self, home: &QueueLocation) -> Self {
        match home {
            QueueLocation::File(_) => self,
            QueueLocation::Memory => Self {
                bytes: self.bytes.min(IN_MEMORY),
                ..self
            },
        }
    }
}

impl Default for EventQueueLimits {
    /// A day with a push or pull each second, in a small part of a disk.
    fn default() -> Self {
        Self {
            events: 100_000,
            bytes: 256 << 20,
        }
    }
}

pub(crate) fn wants(endpoint: &Endpoint, action: EventKind, media_type: &str) -> bool {
    let mut media_types = endpoint.ignored_media_types.iter();
    !media_types.any(|it| it == media_type) && !endpoint.ignored_actions.contains(&action)
}

/// The URL without credentials, path and query, which may be secret.
pub(crate) fn safe_url(endpoint: &Endpoint) -> String {
    ServerUrl::parse(endpoint.url.as_str()).map_or_else(
        |_mistake| "[invalid]".to_owned(),
        |url| Endpoint::shown_name(&url.to_string()),
    )
}

/// The validated URL and headers. An error has the key, the cause and the remedy, but no value, which may be secret.
pub(crate) fn destination(
    endpoint: &Endpoint,
    index: usize,
) -> Result<(ServerUrl, HeaderMap), String> {
    let wrong =
        |key: &str, reason: &str| format!("notifications.endpoints[{index}].{key}: {reason}");
    let url = ServerUrl::parse(endpoint.url.as_str()).map_err(|reason| wrong("url", reason))?;
    let headers = header::compile(&endpoint.headers)
        .map_err(|(name, reason)| wrong(&format!("headers.{name}"), reason))?;
    Ok((url, headers))
}

/// The two releases of the CNCF registry send the same JSON with different media types. Endpoints made for one may refuse the
/// other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum EnvelopeType {
    /// Of `registry:2`.
    V1,
    /// Of `registry:3`.
    #[default]
    V2,
}

impl EnvelopeType {
    /// The value of `Content-Type`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::V1 => "application/vnd.docker.distribution.events.v1+json",
            Self::V2 => "application/vnd.docker.distribution.events.v2+json",
        }
    }

    /// The type to retry with after this status: the endpoint may know only the other one.
    pub(crate) fn instead(self, answer: StatusCode) -> Option<Self> {
        let may_be_the_type = matches!(
            answer,
            StatusCode::BAD_REQUEST
                | StatusCode::NOT_ACCEPTABLE
                | StatusCode::UNSUPPORTED_MEDIA_TYPE
                | StatusCode::UNPROCESSABLE_ENTITY
        );
        may_be_the_type.then_some(match self {
            Self::V1 => Self::V2,
            Self::V2 => Self::V1,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_memory_the_bound_is_lower() {
        let limits = EventQueueLimits::default();
        let on_disk = limits.at(&QueueLocation::File("x".into()));
        assert_eq!(on_disk.bytes, 256 << 20);
        assert_eq!(limits.at(&QueueLocation::Memory).bytes, 32 << 20);
        let lower = EventQueueLimits { bytes: 7, ..limits };
        assert_eq!(lower.at(&QueueLocation::Memory), lower);
    }
}
