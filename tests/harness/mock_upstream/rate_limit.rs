//! A limit on requests per second, as ECR Public has (aws/aws-lambda-web-adapter#429).

use std::time::Duration;

use roadstead_mock_http::Response;
use serde_json::json;
use tokio::time::Instant;

use super::UpstreamRequest;

const INTERVAL: Duration = Duration::from_secs(1);

/// Allows `burst` requests of some kinds at once, and then one a second.
#[derive(Debug)]
pub(super) struct RateLimit {
    kinds: Vec<UpstreamRequest>,
    burst: u32,
    /// The time at which the whole burst is allowed again.
    restored_at: Instant,
}

impl RateLimit {
    pub(super) fn new(kinds: &[UpstreamRequest], burst: u32) -> Self {
        Self {
            kinds: kinds.to_vec(),
            burst,
            restored_at: Instant::now(),
        }
    }

    /// Counts a request, or refuses it.
    pub(super) fn refuse(&mut self, kind: UpstreamRequest) -> Option<Response> {
        if !self.kinds.contains(&kind) {
            return None;
        }

        let now = Instant::now();
        let restored_at = self.restored_at.max(now) + INTERVAL;
        if restored_at > now + self.burst * INTERVAL {
            let errors =
                json!({"errors": [{"code": "TOOMANYREQUESTS", "message": "Rate exceeded"}]});
            return Some(Response::json(429, errors));
        }
        self.restored_at = restored_at;
        None
    }
}
