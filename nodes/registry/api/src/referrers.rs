//! `/v2/<name>/referrers/<digest>`.

use std::pin::pin;
use std::sync::Arc;

use http::HeaderName;
use roadstead_content::ReferrersQuery;
use roadstead_images::Page;
use roadstead_last_known::Stale;
use roadstead_oci::{Descriptor, MediaType, Name};
use serde::Serialize;

use crate::error::{ErrorResponse, HandlerResult, valid_digest};
use crate::list_response::{ListBody, ListKey, ListResponses};
use crate::listings::{number, page};
use crate::request::ApiRequest;
use crate::responses::set;
use crate::state::Api;
use crate::{read_through, stale};

/// Referrers in one page, unless the client asks for fewer.
const PAGE: usize = 1000;

const FILTERS_APPLIED: HeaderName = HeaderName::from_static("oci-filters-applied");

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Index<'a> {
    schema_version: u8,
    media_type: &'static str,
    manifests: &'a [Descriptor],
}

fn encode(lists: &ListResponses, page: &Page<Descriptor>) -> Result<ListBody, ErrorResponse> {
    let index = Index {
        schema_version: 2,
        media_type: MediaType::OciIndex.as_str(),
        manifests: &page.items,
    };
    lists.json(&index, page, |last| last.digest.to_string())
}

pub(crate) async fn list(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    digest: &str,
) -> HandlerResult {
    let subject = valid_digest(digest)?;
    let requested = number(request)?;
    let query = ReferrersQuery {
        subject: &subject,
        artifact_type: request
            .query
            .get("artifactType")
            .filter(|wanted| !wanted.is_empty()),
        last: request.query.get("last"),
        limit: requested.unwrap_or(PAGE).min(PAGE),
    };
    let respond = |body| {
        let media_type = MediaType::OciIndex.as_str();
        let n = requested.and(Some(query.limit));
        let mut response = page(request, body, media_type, n, query.artifact_type);
        if query.artifact_type.is_some() {
            set(&mut response, FILTERS_APPLIED, "artifactType");
        }
        response
    };
    let fresh = pin!(async { read(api, request, name, query).await.map(respond) });
    let fallback = || async {
        let Stale { found, age } = api.registry.last_known.referrers(name, query).await?;
        let found = encode(&api.lists, &found).map(respond);
        Some(Stale { found, age })
    };
    stale::answer(api, request, true, fresh, fallback).await
}

async fn read(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    query: ReferrersQuery<'_>,
) -> Result<ListBody, ErrorResponse> {
    let [last, wanted] = [query.last, query.artifact_type].map(|it| it.map(str::to_owned));
    let (registry, lists) = (Arc::clone(&api.registry), Arc::clone(&api.lists));
    let mirrored = request.mirrored.as_ref().map(|it| it.repository.clone());
    let peers = read_through::of(api, request).cloned();
    let (name, subject, limit) = (name.clone(), query.subject.clone(), query.limit);
    let make = Box::pin(async move {
        let query = ReferrersQuery {
            subject: &subject,
            artifact_type: wanted.as_deref(),
            last: last.as_deref(),
            limit,
        };
        let page = match (mirrored, peers) {
            (Some(repository), _) => repository.referrers(query).await?,
            (None, Some(peers)) => Box::pin(peers.referrers(&name, query)).await?,
            (None, None) => registry.content.referrers.list(&name, query).await?,
        };
        encode(&lists, &page)
    });
    api.lists
        .shared(|| ListKey::of_repository(request), make)
        .await
}
