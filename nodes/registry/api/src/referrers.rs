//! `/v2/<name>/referrers/<digest>`.

use http::HeaderName;
use roadstead_content::ReferrersQuery;
use roadstead_oci::{Descriptor, MediaType};
use serde::Serialize;

use crate::error::{HandlerResult, valid_digest, valid_name};
use crate::listings::{link, number};
use crate::request::ApiRequest;
use crate::responses::set;
use crate::route::RawName;
use crate::state::Api;

/// Referrers in one page, unless the client asks for fewer.
const PAGE: usize = 1000;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Index<'a> {
    schema_version: u8,
    media_type: &'static str,
    manifests: &'a [Descriptor],
}

pub(crate) async fn list(
    api: &Api,
    request: &ApiRequest,
    name: &RawName,
    digest: &str,
) -> HandlerResult {
    let (name, subject) = (valid_name(name)?, valid_digest(digest)?);
    let artifact_type = request
        .query
        .get("artifactType")
        .filter(|wanted| !wanted.is_empty());
    let requested = number(request)?;
    let limit = requested.unwrap_or(PAGE).min(PAGE);
    let last = request.query.get("last");
    let query = ReferrersQuery {
        subject: &subject,
        artifact_type,
        last,
        limit,
    };
    let page = match &request.mirrored {
        Some(mirrored) => mirrored.repository.referrers(query).await?,
        None => api.registry.content.referrers.list(name, query).await?,
    };
    let end = page
        .items
        .last()
        .filter(|_| page.more)
        .map(|descriptor| descriptor.digest.to_string());
    let index = Index {
        schema_version: 2,
        media_type: MediaType::OciIndex.as_str(),
        manifests: &page.items,
    };
    let mut response = api.lists.json(&index, MediaType::OciIndex.as_str())?;
    if artifact_type.is_some() {
        set(
            &mut response,
            HeaderName::from_static("oci-filters-applied"),
            "artifactType",
        );
    }
    if let Some(end) = end {
        let n = limit.to_string();
        let mut pairs = vec![("last", end.as_str())];
        pairs.extend(requested.map(|_| ("n", n.as_str())));
        pairs.extend(artifact_type.map(|wanted| ("artifactType", wanted)));
        link(&mut response, request, &pairs);
    }
    Ok(response)
}
