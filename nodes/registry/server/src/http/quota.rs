//! The answer to a push beyond a quota: clients show its message, so that has the remedy.

use std::fmt::Write as _;

use roadstead_oci::ErrorCode;
use roadstead_page::format_size;
use serde_json::json;

use super::Api;
use super::error::ErrorResponse;
use super::request::ApiRequest;
use crate::error::RegistryError;

/// Repositories, and tags of the largest one, in the message.
const NAMED: usize = 3;

/// Adds what the client could delete, as far as it may see it. Other results stay as they are.
pub(super) async fn explained<T>(
    api: &Api,
    request: &ApiRequest,
    result: Result<T, RegistryError>,
) -> Result<T, ErrorResponse> {
    let refusal = match result {
        Err(RegistryError::QuotaExceeded(refusal)) => refusal,
        other => return Ok(other?),
    };
    api.registry
        .backend
        .retention_metrics
        .quota_refused(&refusal.prefix);
    let mut message = refusal.to_string();
    if refusal.needed > 0 {
        let _infallible = write!(
            message,
            ", and this image needs {} more",
            format_size(refusal.needed)
        );
    }
    message.push_str(". Delete images by digest, or ask for a higher quota");
    let visible = refusal.report.largest_first().into_iter();
    let largest: Vec<_> = visible
        .filter(|(name, _)| request.may_pull(Some(name)))
        .take(NAMED)
        .collect();
    if let Some((name, _)) = largest.first() {
        let sizes = largest
            .iter()
            .map(|(name, it)| format!("{name} ({})", format_size(it.bytes)));
        let _infallible = write!(
            message,
            ". Largest repositories: {}",
            sizes.collect::<Vec<_>>().join(", ")
        );
        let oldest = api.registry.browser().oldest_tags(name, NAMED).await;
        if !oldest.is_empty() {
            let _infallible = write!(message, ". Oldest tags of {name}: {}", oldest.join(", "));
        }
    }
    let detail = json!({"prefix": refusal.prefix, "used": refusal.used, "limit": refusal.limit, "needed": refusal.needed});
    Err(ErrorResponse::new(ErrorCode::Denied, detail).with_message(&message))
}
