//! The list of repositories, and what a visitor may see and delete.

use std::time::Duration;

use roadstead_api::{Api, ApiRequest, Viewer};
use roadstead_content::SpaceUsage;
use roadstead_mirror::RepositoryRoute;
use roadstead_oci::Name;

use super::{PageError, Web};
use crate::browse::{RepositoryLevel, SearchResult};
use crate::frame::Frame;
use crate::render;
use crate::search_query::SearchQuery;
use crate::views::repositories::{NamespaceSum, RepositoriesView, RepositoryGroup};

/// A list waits this long for new sizes, and then shows the last ones.
const SIZES_WITHIN: Duration = Duration::from_millis(20);

/// Repositories: of a namespace, or with `?q=` those that a search finds.
pub(super) async fn repositories(
    api: &Api,
    web: &Web,
    request: &ApiRequest,
    frame: &Frame,
    namespace: Option<&Name>,
) -> Result<String, PageError> {
    let shown = Viewer::of(api, request);
    let browser = &web.browser;
    let search = request.query.get("q").unwrap_or_default().replace('+', " ");
    let search = search.trim();
    let after = request.query.get("after").unwrap_or_default();
    let may_pull = |name: &Name| shown.may_read(Some(name));
    let query = SearchQuery::parse(search, &frame.host);
    let mut found = SearchResult::default();
    let level = if search.is_empty() {
        browser.level(namespace, after, &shown).await?
    } else {
        found = Box::pin(browser.search(&query, after, &shown, &may_pull)).await?;
        RepositoryLevel {
            repositories: std::mem::take(&mut found.repositories),
            next: found.next.take(),
            ..RepositoryLevel::default()
        }
    };
    let is_empty = level.folders.is_empty() && level.repositories.is_empty();
    let is_over = found.images.is_empty() && level.next.is_none();
    if is_empty && is_over && request.user().is_none() && frame.has_login {
        return Err(PageError::LoginNeeded);
    }
    let usage = browser.sizes(SIZES_WITHIN).await.unwrap_or_default();
    let open = level.repositories.iter().filter(|it| may_pull(it)).cloned();
    let mut rows = browser.repository_rows(open.collect(), &usage).await?;
    let mut groups = Vec::new();
    for (namespace, mut closed) in RepositoryLevel::by_namespace(level.repositories) {
        let repositories = rows
            .extract_if(.., |it| closed.contains(&it.name))
            .collect();
        closed.retain(|it| !may_pull(it));
        groups.push(RepositoryGroup {
            namespace,
            repositories,
            closed,
        });
    }
    let namespaces = groups.iter().filter_map(|group| group.namespace.as_ref());
    let namespaces = namespaces.chain(level.folders.iter().map(|folder| &folder.namespace));
    // A sum includes repositories that other visitors may not see.
    let namespaces = namespaces.filter(|_| frame.shows_status);
    let sums = namespaces.filter_map(|it| Some((it.clone(), sum(usage.namespaces.get(it)?))));
    Ok(render(&RepositoriesView {
        sums: sums.collect(),
        frame,
        namespace: namespace.cloned(),
        search: search.to_owned(),
        folders: level.folders,
        groups,
        next: level.next,
        is_first: after.is_empty(),
        is_partial: found.is_partial,
        lacks_image: query.wants_image() && found.images.is_empty(),
        images: found.images,
        may_push: may_push_example(api, request),
    }))
}

/// Whether the push that an empty registry suggests would succeed.
fn may_push_example(api: &Api, request: &ApiRequest) -> bool {
    let (Ok(name), Some(granted)) = ("alpine".parse::<Name>(), &request.granted) else {
        return false;
    };
    granted.may_push(&name)
        && matches!(
            api.registry.mirrors.route(&name, None),
            RepositoryRoute::Own
        )
        && !api.registry.content.backend.is_read_only()
}

fn sum(usage: &SpaceUsage) -> NamespaceSum {
    NamespaceSum {
        bytes: usage.bytes,
        tags: usage.tags - usage.attachments,
        pushed: usage.pushed,
    }
}

/// As for pulls: without access, a repository looks as if it did not exist. A mirror shows what it has stored, without
/// asking the other registry, so anonymous visitors see nothing of one that needs a login.
pub(super) fn check_pull(api: &Api, request: &ApiRequest, name: &Name) -> Result<(), PageError> {
    if Viewer::of(api, request).may_read(Some(name)) {
        return Ok(());
    }
    if request.user().is_none() && api.options.authenticator.sessions().is_some() {
        return Err(PageError::LoginNeeded);
    }
    Err(PageError::not_found())
}

/// A restoration is a push.
pub(super) fn may_restore(api: &Api, request: &ApiRequest, name: &Name) -> bool {
    let backend = &api.registry.content.backend;
    let is_granted = request.granted.as_ref().is_some_and(|it| it.may_push(name));
    is_granted && !backend.mirrored.contains(name) && !backend.is_read_only()
}

/// Whether the page offers to delete. The deletion itself is checked again.
pub(super) fn may_delete(api: &Api, request: &ApiRequest, name: &Name) -> bool {
    let is_granted = request.granted.as_ref();
    let is_granted = is_granted.is_some_and(|granted| granted.may_delete(name));
    let is_whole_mirror = match api.registry.mirrors.route(name, None) {
        RepositoryRoute::Mirrored(repository) => repository.is_proxy(),
        RepositoryRoute::Own | RepositoryRoute::UnknownNamespace => false,
    };
    let config = api.registry.config();
    is_granted
        && !is_whole_mirror
        && config.storage.delete_enabled
        && !api.registry.content.backend.is_read_only()
}
