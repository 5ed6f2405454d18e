//! Finds the attachments of a manifest before a client asks for them.
//!
//! After a client's pull, the search reads lists instead of asking for manifests. Upstreams count those as pulls, not all of them
//! say so, and a cache in between turns even a `HEAD` into a `GET`.
//!
//! A failure here is no outage of the upstream: some registries fail only these requests.

use futures::FutureExt as _;
use futures::future::join;
use roadstead_oci::{Descriptor, Digest, Reference, Tag};
use roadstead_upstream::{PullError, PullIdentity, retry_limited};
use roadstead_util::run_side_by_side;

use super::answers::{Answer, Question, TAG_ENDINGS};
use super::{MirroredRepository, WAIT_AT_LIMIT, result};

/// Attempts of a background request that gets 429. Each waits for the end of the pause.
const BACKGROUND_ATTEMPTS: usize = 2;

/// The search for the attachments of one image.
#[derive(Debug)]
pub(super) struct AttachmentSearch<'a> {
    repository: &'a MirroredRepository,
    tags: TagSource,
}

/// How the search learns which tags the upstream has.
#[derive(Debug)]
enum TagSource {
    /// An operator has asked for the attachments, so the search requests each tag, and stores it.
    Requests,
    /// All tags of the repository.
    List(Vec<Tag>),
    /// The list is long, or the upstream gives none.
    Unknown,
}

impl MirroredRepository {
    /// Whether the upstream says that it counts each download of a manifest, as Docker Hub does.
    pub(super) fn has_pull_limit(&self) -> bool {
        self.mirror.upstream.allowance().is_some()
    }

    /// Sends one `HEAD` if this process has not seen a response for a manifest: another node may have fetched the image's.
    pub(super) async fn learn_pull_limit(&self, image: &Digest) -> Result<(), PullError> {
        let upstream = &self.mirror.upstream;
        if upstream.knows_allowance() {
            return Ok(());
        }

        let reference = Reference::Digest(image.clone());
        let found = self.counted(upstream.find_manifest(&self.upstream, &reference));
        match Box::pin(found).await {
            Err(error) if !error.is_answer() => Err(error),
            _ => Ok(()),
        }
    }

    async fn counted<T>(
        &self,
        request: impl Future<Output = Result<T, PullError>>,
    ) -> Result<T, PullError> {
        let response = request.await;
        self.count_request(result(&response));
        if let Err(error) = &response {
            self.mirror.background_pause.record_error(error);
        }
        response
    }
}

impl<'a> AttachmentSearch<'a> {
    pub(super) fn for_operator(repository: &'a MirroredRepository) -> Self {
        Self {
            repository,
            tags: TagSource::Requests,
        }
    }

    pub(super) async fn in_background(repository: &'a MirroredRepository) -> Self {
        let mut search = Self {
            repository,
            tags: TagSource::Unknown,
        };

        let upstream = &repository.mirror.upstream;
        let request = || upstream.short_tag_list(&repository.upstream);
        if let Ok(Some(tags)) = search.send(request).await {
            search.tags = TagSource::List(tags);
        }
        search
    }

    /// Stores the upstream's answers, and returns the manifests of the attachments: referrers, and the tags that it has stored.
    pub(super) async fn find(&self, subject: &Digest) -> Result<Vec<Digest>, PullError> {
        let repository = self.repository;

        let mut tags = Vec::new();
        for ending in TAG_ENDINGS {
            let tag = format!("{}{ending}", Tag::of_referrers(subject)).parse::<Tag>();
            tags.extend(tag.map(|tag| (ending, tag)));
        }
        let lookups = tags.iter().map(|(_, tag)| self.has_tag(tag, subject));
        let upstream = &repository.mirror.upstream;
        let by_api = self.send(|| upstream.referrers_by_api(&repository.upstream, subject));
        let (answers, by_api) = join(
            run_side_by_side(tags.len(), lookups).boxed(),
            Box::pin(by_api),
        )
        .await;

        let mut found = Vec::new();
        let mut has_referrers_tag = None;
        for ((ending, tag), answer) in tags.into_iter().zip(answers?) {
            let Some(exists) = answer else {
                continue;
            };
            if ending.is_empty() {
                has_referrers_tag = Some(exists);
            }

            let question = Question::Tag(subject.clone(), ending);
            if !exists {
                repository.remember(&question, &Answer::default()).await;
                continue;
            }
            repository.forget_absence(&question).await;
            if let TagSource::Requests = self.tags {
                found.push(Box::pin(repository.refresh_tag(&tag, false)).await?.digest);
            }
        }

        if let Some(listed) = self.referrers(subject, by_api, has_referrers_tag).await? {
            found.extend(listed.iter().map(|referrer| referrer.digest.clone()));
            let question = Question::Referrers(subject.clone());
            let answer = Answer {
                asked: None,
                listed,
            };
            repository.remember(&question, &answer).await;
        }
        Ok(found)
    }

    /// `None` if the search cannot tell.
    async fn has_tag(&self, tag: &Tag, subject: &Digest) -> Result<Option<bool>, PullError> {
        match &self.tags {
            TagSource::List(tags) => Ok(Some(tags.contains(tag))),
            TagSource::Unknown => Ok(None),
            TagSource::Requests if self.repository.has_pull_limit() => self.head_tag(tag).await,
            // Some registries answer `HEAD` with 404 although they have the tag.
            TagSource::Requests => existence(self.download_tag(tag, subject).await),
        }
    }

    /// `None` if the search cannot tell.
    async fn referrers(
        &self,
        subject: &Digest,
        by_api: Result<Option<Vec<Descriptor>>, PullError>,
        mut has_referrers_tag: Option<bool>,
    ) -> Result<Option<Vec<Descriptor>>, PullError> {
        let repository = self.repository;
        match by_api {
            Ok(None) => {}
            // Some servers answer an unknown path with a page. Another attempt would get the same.
            Err(PullError::Invalid(_)) => return Ok(None),
            listed => return listed,
        }

        // The registry lacks or refuses the API. Docker needs the answer in an outage, so that is worth a `HEAD`.
        if let TagSource::Unknown = self.tags {
            has_referrers_tag = self.head_tag(&Tag::of_referrers(subject)).await?;
        }

        // A refusal must not hide the referrers that the registry has.
        let question = Question::Referrers(subject.clone());
        let has_any = has_referrers_tag == Some(true)
            || repository.last_answer(&question).await.has_entries();
        Ok((!has_any).then(Vec::new))
    }

    async fn head_tag(&self, tag: &Tag) -> Result<Option<bool>, PullError> {
        let repository = self.repository;
        let upstream = &repository.mirror.upstream;
        let reference = Reference::Tag(tag.clone());

        let request = || upstream.find_manifest(&repository.upstream, &reference);
        existence(self.send(request).await)
    }

    async fn download_tag(&self, tag: &Tag, subject: &Digest) -> Result<(), PullError> {
        let repository = self.repository;
        let upstream = &repository.mirror.upstream;
        let reference = Reference::Tag(tag.clone());
        let limit = repository.content().backend.config.limits.manifest_size;

        let request = || {
            upstream.manifest(
                PullIdentity::Configured,
                &repository.upstream,
                &reference,
                limit,
            )
        };
        let fetched = self.send(request).await?;
        // GitLab reads the tag as a digest, and sends the subject itself.
        if fetched.digest == *subject {
            return Err(PullError::NotFound);
        }

        repository.count_fetched_manifest(&fetched);
        Box::pin(repository.keep_manifest(fetched)).await;
        Ok(())
    }

    /// At a rate limit, an operator waits like a client, and a search in the background lets the clients go first.
    async fn send<T, F>(&self, request: impl Fn() -> F) -> Result<T, PullError>
    where
        F: Future<Output = Result<T, PullError>>,
    {
        let repository = self.repository;
        if let TagSource::Requests = self.tags {
            return retry_limited(WAIT_AT_LIMIT, || repository.counted(Box::pin(request()))).await;
        }

        let mut attempt = 1;
        loop {
            repository.mirror.background_pause.wait().await;
            match repository.counted(Box::pin(request())).await {
                Err(PullError::RateLimited { .. }) if attempt < BACKGROUND_ATTEMPTS => attempt += 1,
                response => return response,
            }
        }
    }
}

/// Whether the upstream has a tag, by its response. `None` if it refuses to say.
fn existence(response: Result<(), PullError>) -> Result<Option<bool>, PullError> {
    match response {
        Ok(()) => Ok(Some(true)),
        Err(PullError::NotFound) => Ok(Some(false)),
        Err(error) if error.is_answer() => Ok(None),
        Err(error) => Err(error),
    }
}
