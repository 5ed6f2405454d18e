//! Repositories, tags and referrers. A list is complete, or an error.

mod link;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Uri};
use roadstead_oci::{Descriptor, Digest, MediaType, Name, Reference, Tag};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::exchange::PullRequest;
use crate::origin::OtherHost;
use crate::{PullError, PullIdentity, UpstreamRegistry, document, retry_limited};

/// Tags or repositories that are requested at a time: Amazon's registries refuse more.
const TAGS_AT_ONCE: usize = 1000;

/// A page with fewer tags is the last one: no registry is known to limit its pages to less.
const SHORTEST_PAGE: usize = 20;

/// Bytes of a page of tags. Google's registries send one document that also describes each manifest.
const LARGEST_TAG_PAGE: usize = 32 << 20;

/// Bytes of a short list of tags: a full page of the longest tags, or Google's document for some hundred images.
const LARGEST_SHORT_LIST: usize = 256 << 10;

/// The wait for a later page under a rate limit. Beginning again would spend the allowance on the same pages.
const LATER_PAGE_WITHIN: Duration = Duration::from_mins(2);

/// Tags of a repository, or repositories, at most: they take some tens of megabytes.
const MAX_TAGS: usize = 500_000;

/// The specification's limit for a page of referrers.
const LARGEST_INDEX: usize = 4 << 20;

/// Bytes of all pages of referrers. Images have a few dozen referrers.
const LARGEST_REFERRERS: usize = 16 << 20;

/// Pages in a row without a new entry after which the links are taken to lead in a circle.
const MAX_IDLE_PAGES: usize = 20;

#[derive(Deserialize)]
struct TagListBody {
    name: Option<IgnoredAny>,
    tags: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct CatalogBody {
    /// Required, also as `null`.
    #[serde(deserialize_with = "Option::deserialize")]
    repositories: Option<Vec<String>>,
}

/// A tag or a repository: their lists have the same kind of pages.
trait ListEntry: FromStr + Display + Ord + Send + Sync {
    type Body: DeserializeOwned + Send;

    fn texts(body: Self::Body) -> Result<Vec<String>, PullError>;
}

impl ListEntry for Tag {
    type Body = TagListBody;

    /// Proxies send their own messages as JSON with status 200, too.
    fn texts(body: TagListBody) -> Result<Vec<String>, PullError> {
        let tags = body.tags.or_else(|| body.name.map(|_| Vec::new()));
        tags.ok_or_else(|| PullError::Invalid("not a list of tags".to_owned()))
    }
}

impl ListEntry for Name {
    type Body = CatalogBody;

    fn texts(body: CatalogBody) -> Result<Vec<String>, PullError> {
        Ok(body.repositories.unwrap_or_default())
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReferrersIndex {
    schema_version: Option<IgnoredAny>,
    manifests: Option<Vec<Descriptor>>,
}

struct ListPage<T> {
    document: T,
    bytes: usize,
    next: Option<Uri>,
}

/// The end of a list, as far as links lead.
struct ListEnd<T> {
    has_links: bool,
    /// The entries of the last page, and the last of them.
    length: usize,
    last: Option<T>,
}

impl UpstreamRegistry {
    /// Lists all tags in lexical order. Registries differ in their order, and in what `last` means.
    pub async fn tags(&self, repository: &Name) -> Result<Vec<Tag>, PullError> {
        let list = list_request(repository, "tags/list".to_owned());
        self.entries(&list).await
    }

    /// Lists all tags with one request, in any order. `None` if that is not enough.
    pub async fn short_tag_list(&self, repository: &Name) -> Result<Option<Vec<Tag>>, PullError> {
        let request = list_request(repository, format!("tags/list?n={TAGS_AT_ONCE}"));
        let page = self.page(PullIdentity::Configured, &request, LARGEST_SHORT_LIST);
        let page: ListPage<TagListBody> = match page.await {
            Err(PullError::Invalid(_)) => return Ok(None),
            page => page?,
        };

        // The specification allows a shorter page without `Link` only at the end.
        let listed = Tag::texts(page.document)?;
        let is_whole = page.next.is_none() && listed.len() != TAGS_AT_ONCE;
        let tags = listed.iter().filter_map(|text| text.parse().ok());
        Ok(is_whole.then(|| tags.collect()))
    }

    /// Lists all repositories that the login sees, in lexical order.
    pub async fn catalog(&self) -> Result<Vec<Name>, PullError> {
        let list = PullRequest::of_registry(Method::GET, "_catalog".to_owned());
        let all: Vec<Name> = self.entries(&list.accept(["application/json"])).await?;
        let prefix = self.exchange.prefix.as_str();
        let below = |name: &Name| name.as_str().strip_prefix(prefix)?.parse().ok();
        Ok(all.iter().filter_map(below).collect())
    }

    /// Reads `/v2/<path>`, which belongs to no repository, with the login. A part of a registry has no such documents.
    pub async fn document(&self, path: &str, limit: usize) -> Result<Bytes, PullError> {
        if !self.exchange.prefix.is_empty() && !path.is_empty() {
            return Err(PullError::NotFound);
        }
        let request = PullRequest::of_registry(Method::GET, path.to_owned());
        let sending = self.exchange.send(PullIdentity::Configured, &request);
        let (_, body) = document::read(sending.await?, "document", limit).await?;
        Ok(body)
    }

    async fn entries<T: ListEntry>(&self, list: &PullRequest) -> Result<Vec<T>, PullError> {
        let mut entries = BTreeSet::new();
        if !Box::pin(self.read_paged(list, &mut entries)).await? {
            Box::pin(self.read_linked(list, "", &mut entries)).await?;
        }
        Ok(entries.into_iter().collect())
    }

    /// Asks whether this identity may list the tags.
    pub async fn find_tags(
        &self,
        identity: PullIdentity,
        repository: &Name,
    ) -> Result<(), PullError> {
        let request = list_request(repository, "tags/list?n=1".to_owned());
        let page: ListPage<TagListBody> = self.page(identity, &request, LARGEST_TAG_PAGE).await?;
        Tag::texts(page.document).map(drop)
    }

    /// Returns `false` if the registry refuses `n`, or obeys it without giving a way to the next page.
    async fn read_paged<T: ListEntry>(
        &self,
        list: &PullRequest,
        entries: &mut BTreeSet<T>,
    ) -> Result<bool, PullError> {
        let query = format!("?n={TAGS_AT_ONCE}");
        let mut end = match self.read_linked(list, &query, entries).await {
            Err(PullError::Refused(_)) => return Ok(false),
            end => end?,
        };
        // The specification lets a registry leave out `Link`: only the request for another page shows whether there is one.
        while !end.has_links && (SHORTEST_PAGE..=TAGS_AT_ONCE).contains(&end.length) {
            let (known, is_full) = (entries.len(), end.length == TAGS_AT_ONCE);
            let Some(last) = end.last else {
                return Ok(false);
            };
            let query = format!("{query}&last={last}");
            end = match self.read_linked(list, &query, entries).await {
                Ok(next) if next.length == 0 || entries.len() > known => next,
                Err(error) if !error.is_answer() || entries.len() > known => {
                    return Err(incomplete(error));
                }
                _last_is_ignored_or_refused => return Ok(!is_full),
            };
        }
        Ok(true)
    }

    /// Adds the entries of a page, and of those that its links lead to.
    async fn read_linked<T: ListEntry>(
        &self,
        list: &PullRequest,
        query: &str,
        entries: &mut BTreeSet<T>,
    ) -> Result<ListEnd<T>, PullError> {
        let mut request = list.clone();
        request.path.push_str(query);
        let mut idle = 0;
        loop {
            let (has_links, known) = (request.link.is_some(), entries.len());
            let patience = if known > 0 {
                LATER_PAGE_WITHIN
            } else {
                Duration::ZERO
            };
            let page = || self.page(PullIdentity::Configured, &request, LARGEST_TAG_PAGE);
            let page: ListPage<T::Body> = match retry_limited(patience, page).await {
                Err(error) if has_links => return Err(incomplete(error)),
                page => page?,
            };
            let listed = T::texts(page.document)?;
            let valid = listed.iter().filter_map(|text| text.parse::<T>().ok());
            entries.extend(valid.clone());
            idle = if entries.len() > known { 0 } else { idle + 1 };
            if entries.len() > MAX_TAGS || idle > MAX_IDLE_PAGES {
                return Err(endless());
            }
            request.link = page.next;
            if request.link.is_none() {
                return Ok(ListEnd {
                    has_links,
                    length: listed.len(),
                    last: valid.clone().next_back(),
                });
            }
        }
    }

    /// Lists the manifests that refer to this one: those of the referrers API, or of the tag that replaces it in older
    /// registries. If the API is refused and there is no such tag, the error is [`PullError::Denied`].
    pub async fn referrers(
        &self,
        repository: &Name,
        subject: &Digest,
    ) -> Result<Vec<Descriptor>, PullError> {
        let request = list_request(repository, format!("referrers/{subject}"));
        let error = match Box::pin(self.referrers_page(&request)).await {
            Ok(first) => return Box::pin(self.all_referrers(request, first)).await,
            Err(error) => error,
        };
        match Box::pin(self.tagged_referrers(repository, subject)).await {
            Ok(Some(referrers)) => Ok(referrers),
            _ if !shows_no_api(&error) => Err(error),
            Ok(None) => match error {
                PullError::NotFound => Ok(Vec::new()),
                PullError::Denied(why) | PullError::Refused(why) | PullError::OtherHost(why) => {
                    Err(PullError::Denied(why))
                }
                error => Err(error),
            },
            Err(error) => Err(error),
        }
    }

    /// The same by the API alone, for a caller that knows the tags. `None` if the registry lacks the API.
    pub async fn referrers_by_api(
        &self,
        repository: &Name,
        subject: &Digest,
    ) -> Result<Option<Vec<Descriptor>>, PullError> {
        let request = list_request(repository, format!("referrers/{subject}"));
        match Box::pin(self.referrers_page(&request)).await {
            Ok(first) => Box::pin(self.all_referrers(request, first)).await.map(Some),
            Err(error) if shows_no_api(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn all_referrers(
        &self,
        mut request: PullRequest,
        mut page: ListPage<ReferrersIndex>,
    ) -> Result<Vec<Descriptor>, PullError> {
        let (mut referrers, mut seen) = (Vec::new(), BTreeSet::new());
        let (mut bytes, mut idle) = (0, 0);
        loop {
            let known = referrers.len();
            let listed = page.document.manifests.into_iter().flatten();
            referrers.extend(listed.filter(|it| seen.insert(it.digest.clone())));
            bytes += page.bytes;
            idle = if referrers.len() > known { 0 } else { idle + 1 };
            request.link = page.next;
            if request.link.is_none() {
                return Ok(referrers);
            }
            if bytes > LARGEST_REFERRERS || idle > MAX_IDLE_PAGES {
                return Err(endless());
            }
            let next = self.referrers_page(&request).await;
            page = next.map_err(incomplete)?;
        }
    }

    async fn referrers_page(
        &self,
        request: &PullRequest,
    ) -> Result<ListPage<ReferrersIndex>, PullError> {
        let page = self.page(PullIdentity::Configured, request, LARGEST_INDEX);
        let page: ListPage<ReferrersIndex> = page.await?;
        let index = &page.document;
        if index.schema_version.is_none() && index.manifests.is_none() {
            return Err(PullError::Invalid("not a list of referrers".to_owned()));
        }
        Ok(page)
    }

    /// `None` if there is no such tag.
    async fn tagged_referrers(
        &self,
        repository: &Name,
        subject: &Digest,
    ) -> Result<Option<Vec<Descriptor>>, PullError> {
        let tag = Reference::Tag(Tag::of_referrers(subject));
        let tagged = self.manifest(PullIdentity::Configured, repository, &tag, LARGEST_INDEX);
        match tagged.await {
            // GitLab reads the tag as a digest, and sends the subject itself.
            Ok(index) if index.digest == *subject => Ok(None),
            Ok(index) => {
                let index: ReferrersIndex = serde_json::from_slice(&index.bytes)
                    .map_err(|error| PullError::Invalid(format!("list of referrers: {error}")))?;
                Ok(index.manifests)
            }
            Err(PullError::NotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn page<T: DeserializeOwned>(
        &self,
        identity: PullIdentity,
        request: &PullRequest,
        limit: usize,
    ) -> Result<ListPage<T>, PullError> {
        let response = self.exchange.send(identity, request).await?;
        let (head, body) = document::read(response, "list", limit).await?;
        let document = serde_json::from_slice(&body);
        let host = OtherHost::of(&head.extensions);
        Ok(ListPage {
            document: document
                .map_err(|error| host.blame(PullError::Invalid(format!("list: {error}"))))?,
            bytes: body.len(),
            next: link::next_page(&head.headers, &self.exchange.url(request)?)?,
        })
    }
}

fn list_request(repository: &Name, path: String) -> PullRequest {
    PullRequest::new(Method::GET, repository, path)
        .accept([MediaType::OciIndex.as_str(), "application/json"])
}

/// Registries without the referrers API refuse it in many ways, or redirect to their website.
fn shows_no_api(error: &PullError) -> bool {
    error.is_answer() || matches!(error, PullError::OtherHost(_))
}

/// The error of a later page, which says nothing about the repository.
fn incomplete(error: PullError) -> PullError {
    match error {
        PullError::RateLimited { .. } | PullError::LoginRefused(_) => error,
        error => PullError::Failed(format!("a later page of the list: {error}")),
    }
}

fn endless() -> PullError {
    PullError::Invalid("the list is too long, or its links lead in a circle".to_owned())
}
