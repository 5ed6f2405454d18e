//! `/v2/_catalog` and `/v2/<name>/tags/list`.

use std::sync::Arc;

use axum::body::Body;
use http::{Response, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use roadstead_images::RepositoryFilter;
use roadstead_oci::{ErrorCode, Name, Tag};
use serde::Serialize;
use serde_json::json;

use crate::error::{ErrorResponse, HandlerResult};
use crate::list_response::{ListBody, ListKey};
use crate::read_through;
use crate::request::ApiRequest;
use crate::responses::set;
use crate::state::Api;
use crate::visibility::Viewer;

/// Default length of a page, as in the CNCF registry.
const CATALOG_PAGE: usize = 100;

/// Tags for a client that asks for all of them. A longer list has a link to the rest.
const ALL_TAGS: usize = 100_000;

/// Characters that need no encoding in a query value.
const VALUE: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b':');

const JSON: &str = "application/json";

#[derive(Serialize)]
struct CatalogDocument<'a> {
    repositories: &'a [Name],
}

#[derive(Serialize)]
struct TagsDocument<'a> {
    name: &'a str,
    tags: Vec<&'a str>,
}

/// The visible repositories, except those for which the function holds.
struct Without<F>(Viewer, F);

impl<F: Fn(&Name) -> bool + Send + Sync> RepositoryFilter for Without<F> {
    fn has(&self, name: &Name) -> bool {
        self.0.has(name) && !(self.1)(name)
    }

    fn may_have(&self, beginning: &str) -> bool {
        self.0.may_have(beginning)
    }
}

pub(crate) async fn catalog(api: &Api, request: &ApiRequest) -> HandlerResult {
    let maximum = api.registry.config().catalog_max_entries;
    // A shorter page than requested has a link to the rest.
    let limit = number(request)?.unwrap_or(CATALOG_PAGE).min(maximum);
    let last = request.query.get("last").unwrap_or_default().to_owned();
    let (registry, lists) = (Arc::clone(&api.registry), Arc::clone(&api.lists));
    let (viewer, is_from_peer) = (Viewer::of(api, request), request.is_from_peer());
    let make = Box::pin(async move {
        // The caches of mirrors are not replicated, so a peer must not miss them.
        let mirrored = &registry.content.backend.rules().mirrored;
        let is_hidden = |name: &Name| is_from_peer && mirrored.contains(name);
        let shown = Without(viewer, is_hidden);
        let page = registry.content.catalog.list(&last, limit, &shown).await?;
        let repositories = &page.items;
        lists.json(&CatalogDocument { repositories }, &page, Name::to_string)
    });
    let body = api
        .lists
        .shared(|| ListKey::of_catalog(request), make)
        .await?;
    Ok(page(request, body, JSON, Some(limit), None))
}

pub(crate) async fn tags(api: &Api, request: &ApiRequest, name: &Name) -> HandlerResult {
    let maximum = api.registry.config().tags_max;
    let requested = number(request)?;
    let limit = requested.map_or(ALL_TAGS, |requested| requested.min(maximum));
    let (name, last) = (name.clone(), request.query.get("last").map(str::to_owned));
    let (registry, lists) = (Arc::clone(&api.registry), Arc::clone(&api.lists));
    let mirrored = request.mirrored.as_ref().map(|it| it.repository.clone());
    let peers = read_through::of(api, request).cloned();
    let make = Box::pin(async move {
        let last = last.as_deref();
        let page = match (mirrored, peers) {
            (Some(repository), _) => repository.tags(last, limit).await?,
            (None, Some(peers)) => Box::pin(peers.tags(&name, last, limit)).await?,
            (None, None) => registry.content.tags.list(&name, last, limit).await?,
        };
        let tags = TagsDocument {
            name: name.as_str(),
            tags: page.items.iter().map(Tag::as_str).collect(),
        };
        lists.json(&tags, &page, Tag::to_string)
    });
    let body = api
        .lists
        .shared(|| ListKey::of_repository(request), make)
        .await?;
    Ok(page(request, body, JSON, requested.and(Some(limit)), None))
}

/// The `n` parameter.
pub(crate) fn number(request: &ApiRequest) -> Result<Option<usize>, ErrorResponse> {
    let Some(text) = request.query.get("n").filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let digits = text.bytes().all(|b| b.is_ascii_digit());
    let number = digits.then(|| text.parse().ok()).flatten();
    number
        .map(Some)
        .ok_or_else(|| ErrorResponse::new(ErrorCode::PaginationNumberInvalid, json!({ "n": text })))
}

/// A page of a list. It links to the next one (RFC 8288), relative to the registry's host, and repeats `n` and the filter
/// there.
pub(crate) fn page(
    request: &ApiRequest,
    body: ListBody,
    media_type: &'static str,
    n: Option<usize>,
    artifact_type: Option<&str>,
) -> Response<Body> {
    let mut response = Response::new(Body::from(body.json));
    set(&mut response, header::CONTENT_TYPE, media_type);
    let Some(last) = body.last else {
        return response;
    };
    let n = n.map(|it| it.to_string());
    let query = [
        ("last", Some(last.as_str())),
        ("n", n.as_deref()),
        ("artifactType", artifact_type),
        ("ns", request.query.get("ns")),
    ];
    let pair = |(key, value): (&str, Option<&str>)| {
        Some(format!("{key}={}", utf8_percent_encode(value?, VALUE)))
    };
    let query = query
        .into_iter()
        .filter_map(pair)
        .collect::<Vec<_>>()
        .join("&");
    let (prefix, path) = (request.prefix().trim_end_matches('/'), request.path());
    let link = format!("<{prefix}{path}?{query}>; rel=\"next\"");
    set(&mut response, header::LINK, link);
    response
}
