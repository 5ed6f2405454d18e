//! Lists of tags and referrers: the mirrored registry knows them, and without it the store has a part.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_content::{Page, ReferrersQuery};
use roadstead_oci::{Descriptor, Tag};
use roadstead_upstream::{PullError, PullIdentity, within};
use tokio::time::Instant;

use super::upstream_health::UpstreamState;
use super::{MirroredRepository, RequestedContent};
use crate::error::MirrorError;

/// Clients wait for 30 s.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Time after which no further page of tags is read.
const ENOUGH: Duration = Duration::from_secs(5);

/// Tags of one page: many registries refuse to send more.
const TAGS_AT_ONCE: usize = 1000;

/// Time for which an empty list of referrers is repeated while the mirrored registry fails: the default of `ttl`.
const REMEMBERED_FOR: Duration = Duration::from_hours(168);

impl MirroredRepository {
    /// At most `limit` tags after `last`.
    pub async fn tags(&self, last: Option<&str>, limit: usize) -> Result<Page<Tag>, MirrorError> {
        let stored = || self.content().tags.list(&self.name, last, limit);
        let after: Option<Tag> = last.and_then(|last| last.parse().ok());
        // A text that is no tag has a position in the order of the store only.
        if last.is_some() && after.is_none() {
            return Ok(stored().await?);
        }
        match self.request_list(self.upstream_tags(after, limit)).await {
            Ok(page) => Ok(page),
            Err(error) => stored()
                .await
                .map_err(|_none| self.pull_error(&RequestedContent::Tags, error)),
        }
    }

    /// Reads pages until there are enough tags, or the client has waited for long: then it asks for the rest.
    async fn upstream_tags(
        &self,
        mut after: Option<Tag>,
        limit: usize,
    ) -> Result<Page<Tag>, PullError> {
        let (upstream, identity) = (&self.mirror.upstream, PullIdentity::Configured);
        let (began, mut tags) = (Instant::now(), Vec::new());
        loop {
            let wanted = (limit - tags.len()).clamp(1, TAGS_AT_ONCE);
            let listed = upstream.tags(identity, &self.upstream, after.as_ref(), wanted);
            let listed = listed.await?;
            tags.extend(listed.tags);
            let is_long = tags.len() >= limit || began.elapsed() >= ENOUGH;
            if is_long || !listed.has_more || tags.last() == after.as_ref() {
                let mut page = Page::cut(tags, limit);
                page.more = limit > 0 && (page.more || listed.has_more);
                return Ok(page);
            }
            after = tags.last().cloned();
        }
    }

    /// The referrers of a digest, in the order of their digests. An empty list means that there are none: so it needs the
    /// present or the last response of the mirrored registry.
    pub async fn referrers(
        &self,
        query: ReferrersQuery<'_>,
    ) -> Result<Page<Descriptor>, MirrorError> {
        let listing = self
            .mirror
            .upstream
            .referrers(&self.upstream, query.subject);
        let (stored, listed) = tokio::join!(
            self.content().referrers.list(&self.name, query),
            self.request_list(listing)
        );
        let has_referrers = &self.mirror.has_referrers;
        let key = (self.name.clone(), query.subject.clone());
        match listed {
            Ok(listed) => {
                has_referrers.insert(key, !listed.is_empty(), REMEMBERED_FOR);
                Ok(merged(stored?, listed, query))
            }
            // Registries without the endpoint.
            Err(PullError::NotFound | PullError::Denied(_)) => {
                has_referrers.insert(key, false, REMEMBERED_FOR);
                Ok(stored?)
            }
            Err(_) if has_referrers.get(&key) == Some(false) => Ok(stored?),
            Err(error) => match stored? {
                stored if stored.items.is_empty() && query.last.is_none() => Err(error.into()),
                stored => Ok(stored),
            },
        }
    }

    /// While the registry fails, one request after each pause asks it.
    async fn request_list<T>(
        &self,
        listing: impl Future<Output = Result<T, PullError>>,
    ) -> Result<T, PullError> {
        if let UpstreamState::Fails {
            is_attempt_due: false,
        } = self.mirror.health.state()
        {
            return Err(PullError::Unavailable("it failed a moment ago".to_owned()));
        }
        let listed = within(TIMEOUT, listing).await;
        self.record_result(&listed);
        listed
    }
}

fn merged(
    stored: Page<Descriptor>,
    listed: Vec<Descriptor>,
    query: ReferrersQuery<'_>,
) -> Page<Descriptor> {
    let is_wanted = |listed: &Descriptor| {
        let kind = query.artifact_type;
        kind.is_none_or(|kind| listed.artifact_type.as_deref() == Some(kind))
            && query
                .last
                .is_none_or(|last| *listed.digest.to_string() > *last)
    };
    // Entries after the last stored one come with the next page.
    let end = stored.items.last().filter(|_| stored.more);
    let end = end.map(|last| last.digest.to_string());
    let all = listed.into_iter().filter(is_wanted).chain(stored.items);
    let mut all: BTreeMap<String, Descriptor> = all.map(|it| (it.digest.to_string(), it)).collect();
    let found = all.len();
    if let Some(end) = end {
        all.retain(|digest, _| *digest <= end);
    }
    let more = stored.more || all.len() < found;
    let mut page = Page::cut(all.into_values().collect(), query.limit);
    page.more |= more;
    page
}
