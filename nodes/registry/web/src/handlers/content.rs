//! The list of repositories: all, those of a namespace, or the results of a search.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_mirror::RepositoryRoute;
use roadstead_oci::{Name, Reference};

use super::history::deleted_names;
use super::images::deleted_at;
use super::{PageError, Visit, Web};
use crate::render;
use crate::search_query::SearchQuery;
use crate::views::repositories::{RepositoriesView, RepositoryGroup};

/// A list waits this long for new sizes, and then shows the last ones.
const SIZES_WITHIN: Duration = Duration::from_millis(20);

/// Repositories: of a namespace, or with `?q=` those that a search finds.
pub(super) async fn repositories(
    visit: &Visit,
    web: &Web,
    namespace: Option<&Name>,
) -> Result<String, PageError> {
    let shown = visit.viewer();
    let browser = &web.browser;
    let search = visit.typed("q");
    let search = search.as_str();
    let after = visit.parameter("after");
    let may_pull = |name: &Name| shown.may_read(Some(name));
    let query = SearchQuery::parse(search, &visit.frame.host);
    let mut list = if search.is_empty() {
        browser.level(namespace, after, &shown).await?
    } else {
        Box::pin(browser.search(&query, after, &shown, &may_pull)).await?
    };
    if query.digest_beginning.is_some() {
        list.images = Box::pin(without_hidden(visit, web, list.images)).await?;
    }
    // An image without a tag that is the digest itself is in the other list already.
    list.containing.retain(|image| {
        let is_listed = query.digest.as_ref() == Some(&image.digest);
        !image.tags.is_empty() || (!is_listed && visit.shows_untagged(&image.repository))
    });

    let is_empty = list.folders.is_empty() && list.repositories.is_empty();
    let is_over = !list.has_images() && list.next.is_none();
    if is_empty && is_over && visit.request.user().is_none() && visit.frame.has_login {
        return Err(PageError::LoginNeeded);
    }

    if is_over && query.wants_image() {
        Box::pin(lead_to_deleted_image(visit, &query)).await?;
    }

    let mut deleted = Vec::new();
    if is_empty && is_over && !query.name.is_empty() {
        deleted = Box::pin(deleted_names(visit, web, &query)).await.0;
    }

    let usage = browser.sizes(SIZES_WITHIN).await.unwrap_or_default();
    let (open, closed) = list.repositories.drain(..).partition::<Vec<_>, _>(may_pull);
    let mut groups = BTreeMap::<_, RepositoryGroup>::new();
    for row in browser.repository_rows(open, &usage).await? {
        let group = groups.entry(namespace_of(&row.name)).or_default();
        group.repositories.push(row);
    }
    for name in closed {
        let group = groups.entry(namespace_of(&name)).or_default();
        group.closed.push(name);
    }
    Ok(render(&RepositoriesView {
        usage: &usage,
        frame: &visit.frame,
        namespace: namespace.cloned(),
        search: search.to_owned(),
        groups,
        deleted,
        is_first: after.is_empty(),
        lacks_image: query.wants_image() && !list.has_images(),
        list,
        may_push: may_push_example(visit),
    }))
}

/// The page of a deleted image says so, and links to its history. A failing pod names such an image.
async fn lead_to_deleted_image(visit: &Visit, query: &SearchQuery) -> Result<(), PageError> {
    let by_digest = query.digest.clone().map(Reference::Digest);
    let Some(reference) = by_digest.or_else(|| query.tag.clone().map(Reference::Tag)) else {
        return Ok(());
    };

    for name in query.exact_names() {
        if visit.viewer().may_read(Some(&name))
            && deleted_at(visit, &name, &reference).await?.is_some()
        {
            let image = reference.in_repository(&name);
            return Err(PageError::Elsewhere(format!("/{image}")));
        }
    }
    Ok(())
}

/// Leaves out the untagged images that the visitor may not list: a search completes the beginning of a digest.
async fn without_hidden(
    visit: &Visit,
    web: &Web,
    found: Vec<(Name, Reference)>,
) -> Result<Vec<(Name, Reference)>, PageError> {
    let mut shown = Vec::new();
    for (name, reference) in found {
        let is_shown = match &reference {
            Reference::Digest(digest) if !visit.shows_untagged(&name) => {
                web.browser.reader(&name).is_tagged(digest).await?
            }
            _ => true,
        };
        if is_shown {
            shown.push((name, reference));
        }
    }
    Ok(shown)
}

/// Whether the push that an empty registry suggests would succeed.
fn may_push_example(visit: &Visit) -> bool {
    "alpine".parse().is_ok_and(|name: Name| {
        let route = visit.api.registry.mirrors.route(&name, None);
        visit.may_push(&name) && matches!(route, RepositoryRoute::Own)
    })
}

fn namespace_of(name: &Name) -> Option<Name> {
    name.as_str().rsplit_once('/')?.0.parse().ok()
}
