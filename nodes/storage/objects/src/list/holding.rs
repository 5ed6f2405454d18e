//! The directories that have a certain file, as tags have their link. A listing without a delimiter shows the files themselves.

use std::iter::empty;

use tokio::time::Instant;

use super::{ListPages, MARGIN};
use crate::failure::optional;
use crate::names::ListedNames;
use crate::{Failure, ListPage, ObjectService, all_unordered};

/// Directories in a range of a long list. Just under a page's keys, so that the range's last page reaches its end.
const RANGE: usize = 990;

/// The pages that a process asks for side by side would take this long one after the other: less than a request's timeout.
pub(crate) const LISTING_MILLIS: u16 = 8000;

/// The first directories that have this file.
pub(crate) async fn holding(
    service: &dyn ObjectService,
    prefix: &str,
    file: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<(String, bool)>, Failure> {
    let pages_after = |name: Option<&str>| ListPages::with_file(service, prefix, file).after(name);
    let (mut names, mut pages) = (ListedNames::new(prefix, after), pages_after(after));
    // Most tags have two keys. If these have more, full pages follow.
    let keys_of = |tags: usize| tags.saturating_mul(2).saturating_add(MARGIN);
    pages.listing.page_size = Some(keys_of(limit));
    let mut began = Some(Instant::now());
    while names.len() < limit
        && let Some(page) = pages.next_page().await?
    {
        let known = names.len();
        names.add(empty(), holders(&page, prefix, file).map(|it| it.1));
        let left = limit.saturating_sub(names.len());
        let is_usual = page.objects.len() < keys_of(names.len() - known);
        pages.listing.page_size = is_usual.then(|| keys_of(left));
        let Some(began) = began
            .take()
            .filter(|_| !pages.is_complete && left > 2 * RANGE)
        else {
            continue;
        };
        let millis = u16::try_from(began.elapsed().as_millis()).unwrap_or(u16::MAX);
        let bounds = bounds(service, prefix, &names.last, left / RANGE).await?;
        if let [_, .., end] = &bounds[..] {
            let read =
                |it: &[String]| range(pages_after(Some(&it[0])), file, it[1].clone(), millis);
            let found = all_unordered(bounds.windows(2).map(read).collect()).await?;
            names.add(empty(), found.iter().flatten().map(String::as_str));
            pages = pages_after(Some(end));
        }
    }
    if !pages.is_complete {
        let checks = names.missed().into_iter().map(|name| async move {
            let found = optional(service.head(&format!("{prefix}{name}/{file}")).await);
            found.map(|found| found.map(|_| name))
        });
        let missed = all_unordered(checks.collect()).await?;
        names.add_directories(missed.into_iter().flatten());
    }
    let entries = names.entries(limit).into_iter();
    Ok(entries.map(|entry| (entry.name, true)).collect())
}

fn name_in<'k>(prefix: &str, key: &'k str) -> Option<&'k str> {
    Some(key.strip_prefix(prefix)?.split_once('/')?.0)
}

/// The name and the key of each directory whose file is in the page.
fn holders<'k>(
    page: &'k ListPage,
    prefix: &str,
    file: &str,
) -> impl Iterator<Item = (&'k str, &'k str)> {
    page.objects.iter().filter_map(move |object| {
        let (name, inner) = object.key.strip_prefix(prefix)?.split_once('/')?;
        (inner == file).then_some((name, object.key.strip_suffix(file)?))
    })
}

/// Rising names from `first` on, which bound so many ranges. They only divide the work, so they need not exist.
async fn bounds(
    service: &dyn ObjectService,
    prefix: &str,
    first: &str,
    ranges: usize,
) -> Result<Vec<String>, Failure> {
    let mut pages = ListPages::below(service, prefix.to_owned()).after(Some(first));
    (pages.listing.delimited, pages.listing.page_size) = (true, Some(RANGE));
    let mut bounds = vec![first.to_owned()];
    while !first.is_empty()
        && bounds.len() <= ranges
        && let Some(page) = pages.next_page().await?
        // A store that ignores the start would begin each range at the first key.
        && page.directories.first() >= pages.listing.after.as_ref()
    {
        let end = page.directories.last().and_then(|it| name_in(prefix, it));
        bounds.extend(end.map(str::to_owned).filter(|it| Some(it) > bounds.last()));
    }
    Ok(bounds)
}

/// The keys of the directories up to `end`. A greater name lies behind the next range's start, in the order of keys as of names.
async fn range(
    mut pages: ListPages<'_>,
    file: &str,
    end: String,
    millis: u16,
) -> Result<Vec<String>, Failure> {
    let (bucket, share) = (pages.service.bucket(), millis.min(LISTING_MILLIS));
    let _turn = bucket.listing_millis.acquire_many(share.into()).await;
    let mut found = Vec::new();
    while let Some(page) = pages.next_page().await? {
        let prefix = &pages.listing.prefix;
        let within = holders(&page, prefix, file).filter(|it| *it.0 <= *end);
        found.extend(within.map(|it| it.1.to_owned()));
        if page.objects.last().and_then(|it| name_in(prefix, &it.key)) > Some(&end) {
            break;
        }
    }
    Ok(found)
}
