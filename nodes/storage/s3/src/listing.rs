//! Listings of objects: by `ListObjectsV2` with tokens, or by `ListObjects` with markers if the store sends no tokens.

use std::sync::atomic::Ordering;

use aws_sdk_s3::config::interceptors::AfterDeserializationInterceptorContextRef;
use aws_sdk_s3::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_sdk_s3::error::BoxError;
use aws_sdk_s3::types::{CommonPrefix, Object};
use aws_smithy_runtime_api::client::orchestrator::Metadata;
use roadstead_objects::{Failure, ListPage, ObjectInfo, ObjectListing};

use crate::attempts::Pace;
use crate::objects::{PAGE, length};
use crate::service::S3Service;

/// The prefixes of [`ListPage::next`], which select the request for the next page.
const TOKEN: &str = "token ";
const MARKER: &str = "marker ";

/// Refuses a listing whose XML is cut off, as by a proxy. The SDK would return its beginning as the whole.
#[derive(Debug)]
pub(crate) struct WholeListings;

impl Intercept for WholeListings {
    fn name(&self) -> &'static str {
        "WholeListings"
    }

    fn read_after_deserialization(
        &self,
        context: &AfterDeserializationInterceptorContextRef<'_>,
        _: &RuntimeComponents,
        config: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let is_listing = config
            .load::<Metadata>()
            .is_some_and(|it| it.name().starts_with("List"));
        let body = context.response().body().bytes();
        if is_listing && context.output_or_error().is_ok() && body.is_some_and(|it| !is_whole(it)) {
            return Err("the listing is incomplete: its XML ends too early".into());
        }
        Ok(())
    }
}

/// Whether the root element is closed.
fn is_whole(xml: &[u8]) -> bool {
    let xml = String::from_utf8_lossy(xml);
    let mut tags = xml.split('<');
    let _before_the_first = tags.next();
    let mut tags = tags.filter(|it| !it.starts_with(['?', '!']));
    let root = tags.next().unwrap_or_default();
    let name = root
        .split(|it: char| it == '>' || it.is_whitespace())
        .next();
    match tags.next_back() {
        Some(last) => {
            last.strip_prefix('/')
                .and_then(|it| it.split_once('>'))
                .map(|it| it.0.trim_end())
                == name
        }
        None => root.trim_end().ends_with("/>"),
    }
}

pub(crate) async fn list(
    store: &S3Service,
    listing: &ObjectListing,
    next: Option<&str>,
) -> Result<ListPage, Failure> {
    if let Some(next) = next {
        return match next.strip_prefix(MARKER) {
            Some(marker) => by_marker(store, listing, Some(marker)).await,
            None => by_token(store, listing, next.strip_prefix(TOKEN)).await,
        };
    }
    if !store.lists_by_marker.load(Ordering::Relaxed) {
        let page = by_token(store, listing, None).await?;
        if page.next.as_ref().is_none_or(|it| it.starts_with(TOKEN)) {
            return Ok(page);
        }
    }
    // A store without tokens ignores `start-after`, too, so its first page is requested again.
    let page = by_marker(store, listing, listing.after.as_deref()).await?;
    store.lists_by_marker.store(true, Ordering::Relaxed);
    Ok(page)
}

async fn by_token(
    store: &S3Service,
    listing: &ObjectListing,
    token: Option<&str>,
) -> Result<ListPage, Failure> {
    let list = store.clients.quick.list_objects_v2();
    let list = list.bucket(&store.name).prefix(&listing.prefix);
    let list = list.set_start_after(listing.after.clone().filter(|_| token.is_none()));
    let list = list.set_delimiter(listing.delimited.then(|| "/".to_owned()));
    let list = list.set_max_keys(listing.page_size.unwrap_or(PAGE).min(PAGE).try_into().ok());
    let list = list.set_continuation_token(token.map(str::to_owned));
    let request = || list.clone().send();
    let got = store.send(Pace::Quick, "ListObjectsV2", &listing.prefix, request);
    let got = got.await?;
    let next = given(got.next_continuation_token).map(|token| format!("{TOKEN}{token}"));
    Ok(page(
        got.contents,
        got.common_prefixes,
        got.is_truncated,
        next,
    ))
}

async fn by_marker(
    store: &S3Service,
    listing: &ObjectListing,
    marker: Option<&str>,
) -> Result<ListPage, Failure> {
    let list = store.clients.quick.list_objects();
    let list = list.bucket(&store.name).prefix(&listing.prefix);
    let list = list.set_delimiter(listing.delimited.then(|| "/".to_owned()));
    let list = list.set_max_keys(listing.page_size.unwrap_or(PAGE).min(PAGE).try_into().ok());
    let list = list.set_marker(marker.map(str::to_owned));
    let request = || list.clone().send();
    let got = store.send(Pace::Quick, "ListObjects", &listing.prefix, request);
    let got = got.await?;
    let next = given(got.next_marker).filter(|_| got.is_truncated != Some(false));
    let next = next.map(|marker| format!("{MARKER}{marker}"));
    Ok(page(
        got.contents,
        got.common_prefixes,
        got.is_truncated,
        next,
    ))
}

/// An empty element is no token or marker.
pub(crate) fn given(marker: Option<String>) -> Option<String> {
    marker.filter(|marker| !marker.is_empty())
}

/// A truncated page that names no next one is continued after its last entry.
fn page(
    objects: Option<Vec<Object>>,
    directories: Option<Vec<CommonPrefix>>,
    is_truncated: Option<bool>,
    next: Option<String>,
) -> ListPage {
    let directories = directories.into_iter().flatten();
    let mut page = ListPage {
        objects: objects.into_iter().flatten().filter_map(listed).collect(),
        directories: directories.filter_map(|it| it.prefix).collect(),
        next,
    };
    if page.next.is_none() && is_truncated == Some(true) {
        let last = page.objects.last().map(|object| &object.key);
        let last = last.max(page.directories.last());
        page.next = Some(last.map_or_else(String::new, |key| format!("{MARKER}{key}")));
    }
    page
}

fn listed(object: Object) -> Option<ObjectInfo> {
    let version = object.e_tag.unwrap_or_default();
    // The entity tag is the MD5 of an object that was written in one request and that the store did not encrypt with a key of
    // its own. Other tags match no content.
    let digits = Some(version.trim_matches('"')).filter(|digits| digits.len() == 32);
    let md5 = digits.and_then(|digits| u128::from_str_radix(digits, 16).ok());
    Some(ObjectInfo {
        key: object.key?,
        size: length(object.size).unwrap_or(0),
        version,
        modified: object.last_modified.and_then(|time| time.try_into().ok()),
        md5: md5.map(u128::to_be_bytes),
    })
}

#[cfg(test)]
mod tests {
    use super::is_whole;

    #[test]
    fn no_beginning_of_a_document_is_whole() {
        for xml in [
            "<?xml?>\n<List xmlns='a'><Key>a</Key><Prefix/></List>",
            "<List />",
        ] {
            assert!(is_whole(format!("{xml}\n").as_bytes()));
            assert!((0..xml.len()).all(|end| !is_whole(&xml.as_bytes()[..end])));
        }
    }
}
