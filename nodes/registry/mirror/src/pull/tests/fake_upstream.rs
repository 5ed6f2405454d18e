//! A registry in memory that tests mirror. It counts its requests, and fails as they ask.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use parking_lot::{Mutex, MutexGuard};
use roadstead_config::MirrorSettings;
use roadstead_oci::{Algorithm, Descriptor, Digest, Name, Reference, Tag};
use roadstead_upstream::{
    BlobDownload, FetchedManifest, InvalidUpstream, PullError, PullIdentity, ResolvedManifest,
};
use tokio::sync::watch;

/// Bytes of a piece of a blob.
const PIECE: usize = 64 * 1024;

#[derive(Debug)]
pub(crate) struct FakeUpstream {
    state: Mutex<State>,
    /// Blobs are sent up to this byte, except for ranges with an end.
    held_at: watch::Sender<usize>,
}

#[derive(Debug, Default)]
struct State {
    tags: BTreeMap<(String, String), Digest>,
    /// Manifests and blobs by repository.
    content: BTreeMap<(String, Digest), Bytes>,
    private: Vec<String>,
    requests: Vec<String>,
    failure: Option<PullError>,
    /// The next download of a blob ends at this byte.
    breaks_at: Option<usize>,
    /// Blobs have another last byte.
    is_wrong: bool,
    ignores_ranges: bool,
}

impl FakeUpstream {
    #[expect(clippy::unused_self, reason = "stands in for the real client")]
    pub(crate) fn is_login_refused(&self) -> bool {
        false
    }

    pub(super) fn empty() -> Self {
        Self {
            state: Mutex::default(),
            held_at: watch::Sender::new(usize::MAX),
        }
    }

    pub(super) fn add(&self, repository: &str, content: impl Into<Bytes>) -> Digest {
        let content = content.into();
        let digest = Digest::of(Algorithm::Sha256, &content);
        let key = (repository.to_owned(), digest.clone());
        self.state.lock().content.insert(key, content);
        digest
    }

    /// Adds a manifest under a tag, which may have another one.
    pub(super) fn tag(&self, repository: &str, tag: &str, manifest: &str) -> Digest {
        let digest = self.add(repository, manifest.to_owned());
        let key = (repository.to_owned(), tag.to_owned());
        self.state.lock().tags.insert(key, digest.clone());
        digest
    }

    pub(super) fn size(&self, repository: &str, digest: &Digest) -> usize {
        let key = (repository.to_owned(), digest.clone());
        self.state.lock().content[&key].len()
    }

    pub(super) fn make_private(&self, repository: &str) {
        self.state.lock().private.push(repository.to_owned());
    }

    /// All requests fail from now on, or work again.
    pub(super) fn fail(&self, failure: Option<PullError>) {
        self.state.lock().failure = failure;
    }

    pub(super) fn break_next_at(&self, byte: usize) {
        self.state.lock().breaks_at = Some(byte);
    }

    pub(super) fn send_wrong_bytes(&self, is_wrong: bool) {
        self.state.lock().is_wrong = is_wrong;
    }

    pub(super) fn ignore_ranges(&self) {
        self.state.lock().ignores_ranges = true;
    }

    pub(super) fn hold_blobs_at(&self, byte: usize) {
        self.held_at.send_replace(byte);
    }

    /// The requests since the last call.
    pub(super) fn requests(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().requests)
    }

    fn request(
        &self,
        what: &str,
        identity: PullIdentity,
        repository: &Name,
    ) -> Result<MutexGuard<'_, State>, PullError> {
        let mut state = self.state.lock();
        let who = match identity {
            PullIdentity::Configured => "",
            PullIdentity::Anonymous => "anonymous ",
        };
        state.requests.push(format!("{who}{what}"));
        if let Some(failure) = &state.failure {
            return Err(failure.clone());
        }
        let is_private = state.private.iter().any(|name| name == repository.as_str());
        if is_private && identity == PullIdentity::Anonymous {
            return Err(PullError::Denied("log in".to_owned()));
        }
        Ok(state)
    }
}

impl State {
    fn digest(&self, repository: &Name, reference: &Reference) -> Result<Digest, PullError> {
        match reference {
            Reference::Digest(digest) => Ok(digest.clone()),
            Reference::Tag(tag) => {
                let key = (repository.to_string(), tag.to_string());
                self.tags.get(&key).cloned().ok_or(PullError::NotFound)
            }
        }
    }

    fn content(&self, repository: &Name, digest: &Digest) -> Result<Bytes, PullError> {
        let key = (repository.to_string(), digest.clone());
        self.content.get(&key).cloned().ok_or(PullError::NotFound)
    }
}

#[expect(
    clippy::unused_async,
    clippy::unused_self,
    clippy::unnecessary_wraps,
    reason = "the signatures of `UpstreamRegistry`, which this replaces"
)]
impl FakeUpstream {
    pub(crate) fn new(_settings: &MirrorSettings) -> Result<Self, InvalidUpstream> {
        Ok(Self::empty())
    }

    pub(crate) fn allowance(&self) -> Option<u64> {
        None
    }

    pub(crate) fn knows_allowance(&self) -> bool {
        true
    }

    pub(crate) async fn resolve(
        &self,
        identity: PullIdentity,
        repository: &Name,
        reference: &Reference,
    ) -> Result<ResolvedManifest, PullError> {
        let state = self.request("HEAD manifest", identity, repository)?;
        let digest = state.digest(repository, reference)?;
        state.content(repository, &digest)?;
        let fetched = None;
        Ok(ResolvedManifest {
            digest,
            media_type: None,
            fetched,
        })
    }

    pub(crate) async fn manifest(
        &self,
        identity: PullIdentity,
        repository: &Name,
        reference: &Reference,
        _limit: usize,
    ) -> Result<FetchedManifest, PullError> {
        let state = self.request("GET manifest", identity, repository)?;
        let digest = state.digest(repository, reference)?;
        let bytes = state.content(repository, &digest)?;
        Ok(FetchedManifest {
            bytes,
            media_type: String::new(),
            digest,
        })
    }

    pub(crate) async fn find_blob(
        &self,
        identity: PullIdentity,
        repository: &Name,
        digest: &Digest,
    ) -> Result<u64, PullError> {
        let state = self.request("HEAD blob", identity, repository)?;
        Ok(state.content(repository, digest)?.len() as u64)
    }

    pub(crate) async fn blob(
        &self,
        repository: &Name,
        digest: &Digest,
        range: std::ops::Range<u64>,
    ) -> Result<BlobDownload, PullError> {
        let (from, is_open) = (range.start, range.end == u64::MAX);
        let what = if is_open {
            format!("GET blob from {from}")
        } else {
            format!("GET blob {range:?}")
        };
        let mut state = self.request(&what, PullIdentity::Configured, repository)?;
        let has_ranges = !state.ignores_ranges;
        let mut content = state.content(repository, digest)?.to_vec();
        if let Some(last) = content.last_mut().filter(|_| state.is_wrong) {
            *last ^= 1;
        }
        let ends = state.breaks_at.take().unwrap_or(usize::MAX);
        drop(state);
        let size = Some(content.len() as u64);
        content.truncate(usize::try_from(range.end).unwrap());
        let held_at = if is_open {
            self.held_at.subscribe()
        } else {
            watch::channel(usize::MAX).1
        };
        let content = Bytes::from(content);
        let at = usize::try_from(from).unwrap();
        let pieces = stream::unfold((at, held_at), move |(at, mut held_at)| {
            let content = content.clone();
            async move {
                if at >= ends {
                    let broken = PullError::Unavailable("the connection broke".to_owned());
                    return Some((Err(broken), (usize::MAX, held_at)));
                }
                if at >= content.len() {
                    return None;
                }
                held_at.wait_for(|held_at| at < *held_at).await.ok()?;
                let allowed = *held_at.borrow();
                let end = (at + PIECE).min(content.len()).min(ends).min(allowed);
                Some((Ok(content.slice(at..end)), (end, held_at)))
            }
        });
        Ok(BlobDownload {
            size,
            has_ranges,
            body: pieces.boxed(),
        })
    }

    pub(crate) async fn is_up(&self) -> bool {
        !self.is_down().await
    }

    pub(crate) async fn is_down(&self) -> bool {
        self.state.lock().failure.is_some()
    }

    pub(crate) async fn tags(&self, repository: &Name) -> Result<Vec<Tag>, PullError> {
        let state = self.request("GET tags", PullIdentity::Configured, repository)?;
        let tags = state.tags.keys();
        let tags = tags.filter(|(name, _)| name == repository.as_str());
        Ok(tags.map(|(_, tag)| tag.parse().unwrap()).collect())
    }

    pub(crate) async fn short_tag_list(
        &self,
        repository: &Name,
    ) -> Result<Option<Vec<Tag>>, PullError> {
        self.tags(repository).await.map(Some)
    }

    pub(crate) async fn find_tags(
        &self,
        identity: PullIdentity,
        repository: &Name,
    ) -> Result<(), PullError> {
        self.request("GET tags", identity, repository).map(drop)
    }

    pub(crate) fn replace_login(&self, _login: &roadstead_config::MirrorCredentials) {
        self.state.lock().requests.push("new login".to_owned());
    }

    pub(crate) async fn find_manifest(
        &self,
        repository: &Name,
        reference: &Reference,
    ) -> Result<(), PullError> {
        self.resolve(PullIdentity::Configured, repository, reference)
            .await
            .map(drop)
    }

    pub(crate) async fn referrers_by_api(
        &self,
        repository: &Name,
        subject: &Digest,
    ) -> Result<Option<Vec<Descriptor>>, PullError> {
        self.referrers(repository, subject).await.map(Some)
    }

    pub(crate) async fn referrers(
        &self,
        repository: &Name,
        _subject: &Digest,
    ) -> Result<Vec<Descriptor>, PullError> {
        drop(self.request("GET referrers", PullIdentity::Configured, repository)?);
        Ok(Vec::new())
    }
}
