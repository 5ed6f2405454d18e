//! `ratelimit-limit` and `ratelimit-remaining`: Docker Hub's limit on pulls.

use std::time::Duration;

use http::HeaderMap;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::PullIdentity;

/// The pulls that the registry still allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PullAllowance {
    /// Pulls that remain.
    pub remaining: u64,
    /// Pulls allowed in a window. `None` if the registry does not say.
    pub limit: Option<u64>,
    /// The length of a window. `None` if the registry does not say.
    pub window: Option<Duration>,
    /// The time of the response.
    pub seen_at: Instant,
}

/// The allowance that the registry reported last, by identity.
#[derive(Debug, Default)]
pub(crate) struct Allowances {
    configured: Mutex<Option<PullAllowance>>,
    anonymous: Mutex<Option<PullAllowance>>,
}

impl Allowances {
    fn of(&self, identity: PullIdentity) -> &Mutex<Option<PullAllowance>> {
        match identity {
            PullIdentity::Configured => &self.configured,
            PullIdentity::Anonymous => &self.anonymous,
        }
    }

    pub(crate) fn get(&self, identity: PullIdentity) -> Option<PullAllowance> {
        *self.of(identity).lock()
    }

    /// Remembers the headers of a response. Responses without them, such as those for blobs, change nothing.
    pub(crate) fn record(&self, identity: PullIdentity, headers: &HeaderMap) {
        if let Some(allowance) = PullAllowance::of(headers) {
            let mut known = self.of(identity).lock();
            *known = Some(allowance);
        }
    }
}

impl PullAllowance {
    fn of(headers: &HeaderMap) -> Option<Self> {
        let quota = |name: &str| quota(headers.get(name)?.to_str().ok()?);
        let (remaining, window) = quota("ratelimit-remaining")?;
        let limit = quota("ratelimit-limit");
        Some(Self {
            remaining,
            limit: limit.map(|(limit, _)| limit),
            window: window.or_else(|| limit?.1),
            seen_at: Instant::now(),
        })
    }
}

/// `100;w=21600`: a number, and the seconds of the window.
fn quota(text: &str) -> Option<(u64, Option<Duration>)> {
    let mut parts = text.split(';').map(str::trim);
    let number = parts.next()?.parse().ok()?;
    let window = parts
        .find_map(|part| part.strip_prefix("w="))
        .and_then(|seconds| seconds.parse().ok())
        .map(Duration::from_secs);
    Some((number, window))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headers_of_docker_hub_are_understood() {
        assert_eq!(
            quota("100;w=21600"),
            Some((100, Some(Duration::from_hours(6))))
        );
        assert_eq!(quota("76"), Some((76, None)));
        assert_eq!(quota("many"), None);
        assert_eq!(quota(""), None);
    }
}
