//! The access tokens in the storage. Each fact is a file of its own, so that writers need no lock, one listing shows all
//! changes, and an older copy on top of the files takes no revocation back.
//!
//! ```text
//! /roadstead/tokens/<id>.json                 the token as it was created
//!                   <id>.revoked              when and by whom
//!                   <id>.password-<digest>    see `owners.rs`, as for <id>.absent and <id>.missing
//!                   restored-<milliseconds>   the files were found to be a restored copy
//!                   marks/                    see `origin.rs`
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::RwLock;
use roadstead_metadata_client::{AccessTokenId, AccessTokenRecord, Revocation, Timestamp};
use roadstead_storage_driver::claim::{Addressee, Wakeup};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, Put, StoreError, StorePath};
use roadstead_util::Clock;
use tokio::sync::Mutex;

use super::list::TokenList;
use super::{origin, record};

const RECORD: &str = "json";
const REVOKED: &str = "revoked";
const RESTORED: &str = "restored-";

/// The texts of a token have 4096 bytes, and JSON may write each as six.
const FILE_BYTES: usize = 32 << 10;

/// Files that are read or written at a time: a start reads ten thousand from a bucket in a few seconds.
const AT_ONCE: usize = 64;

/// How long the record of an ended token stays, as in the metadata service.
pub(super) const KEPT_FOR: Duration = Duration::from_hours(30 * 24);

/// The files of the access tokens. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("TokenFiles")]
pub struct TokenFiles(Arc<TokenFilesState>);

struct TokenFilesState {
    store: Arc<dyn Driver>,
    clock: Clock,
    /// Locked during a load, so that no older listing replaces a newer one.
    loading: Mutex<()>,
    last: RwLock<Option<Arc<StoredTokens>>>,
}

/// The content of the files at one time.
#[derive(Debug, Default)]
pub(super) struct StoredTokens {
    paths: Vec<StorePath>,
    pub(super) tokens: BTreeMap<AccessTokenId, TokenEntry>,
    /// When the files were last found to be a restored copy, until an operator has reviewed the tokens.
    pub(super) restored: Option<Timestamp>,
    /// The files are a copy, and no file records that yet.
    is_copy: bool,
    /// Why the file of some token could not be read.
    pub(super) failure: Option<String>,
}

/// The files of one token.
#[derive(Debug, Clone, Default)]
pub(super) struct TokenEntry {
    /// The part of each name after the id: `json`, `revoked`, `absent` and so on.
    pub(super) facts: Vec<String>,
    pub(super) record: Option<AccessTokenRecord>,
    revocation: Option<Revocation>,
}

impl TokenEntry {
    pub(super) fn has(&self, fact: &str) -> bool {
        self.facts.iter().any(|own| own == fact)
    }

    /// The file's name revokes the token, whatever its content.
    pub(super) fn revocation(&self, created: Timestamp) -> Option<Revocation> {
        let unread = || Revocation {
            at: created,
            by: "unknown".to_owned(),
        };
        self.has(REVOKED)
            .then(|| self.revocation.clone().unwrap_or_else(unread))
    }
}

impl TokenFiles {
    pub fn new(store: Arc<dyn Driver>, clock: Clock) -> Self {
        let (loading, last) = (Mutex::default(), RwLock::default());
        Self(Arc::new(TokenFilesState {
            store,
            clock,
            loading,
            last,
        }))
    }

    pub(super) fn now(&self) -> Timestamp {
        (self.0.clock)().into()
    }

    /// The result of the last load that succeeded.
    pub(super) fn last(&self) -> Option<Arc<StoredTokens>> {
        self.0.last.read().clone()
    }

    /// The names of the files at the last load.
    pub(super) fn names(&self) -> Option<Vec<String>> {
        let last = self.last()?;
        Some(last.paths.iter().map(|it| it.name().to_owned()).collect())
    }

    /// For a start while the storage fails: uses the file names that an earlier process saw, until a load succeeds.
    pub(super) fn assume(&self, names: &[String]) {
        let paths = names.iter().filter_map(|name| own::TOKENS.join(name).ok());
        let mut stored = StoredTokens::listed(paths.collect());
        stored.failure = Some("it has failed since this registry started".to_owned());
        self.0.last.write().get_or_insert_with(|| Arc::new(stored));
    }

    pub(super) fn is_in_bucket(&self) -> bool {
        self.0.store.kind().is_bucket()
    }

    /// Lets an idle server list the files: it may run without the log of this process.
    pub(super) async fn wake_server(&self) {
        Wakeup::send(&*self.0.store, Addressee::Leader).await;
    }

    /// Whether no token was revoked since `mark` was taken, by one read: each revocation removes the earlier marks.
    /// Otherwise this takes the current one, and the caller has to [load](Self::load) the files.
    pub(super) async fn keeps(&self, mark: &mut Option<StorePath>) -> bool {
        let store = &*self.0.store;
        let is_kept = match mark {
            Some(mark) => store.get(mark, FILE_BYTES).await.is_ok(),
            None => self.last().is_some_and(|last| last.tokens.is_empty()),
        };
        if !is_kept {
            *mark = store
                .list_paths(&own::TOKEN_MARKS)
                .await
                .unwrap_or_default()
                .pop();
        }
        is_kept
    }

    /// Lists the files, and reads the new ones.
    pub(super) async fn load(&self) -> Result<Arc<StoredTokens>, StoreError> {
        let _loading = self.0.loading.lock().await;
        let paths = self.0.store.list_paths(&own::TOKENS).await?;
        let last = match self.last() {
            Some(last) if last.paths == paths && last.failure.is_none() => return Ok(last),
            last => last.unwrap_or_default(),
        };
        let mut stored = StoredTokens::listed(paths);
        let listed = std::mem::take(&mut stored.tokens).into_iter();
        let reads = listed.map(|(id, entry)| self.read_entry(id, entry, last.tokens.get(&id)));
        let reads: Vec<_> = reads.collect();
        let mut reads = stream::iter(reads).buffer_unordered(AT_ONCE);
        while let Some((id, entry, failure)) = reads.next().await {
            stored.tokens.insert(id, entry);
            stored.failure = stored.failure.take().or(failure);
        }
        if stored.has_records() && !origin::is_original(&*self.0.store).await? {
            (stored.is_copy, stored.restored) = (true, Some(self.now()));
        }
        let stored = Arc::new(stored);
        *self.0.last.write() = Some(Arc::clone(&stored));
        Ok(stored)
    }

    /// A file that cannot be read does not keep the other tokens from working.
    async fn read_entry(
        &self,
        id: AccessTokenId,
        mut entry: TokenEntry,
        known: Option<&TokenEntry>,
    ) -> (AccessTokenId, TokenEntry, Option<String>) {
        if !entry.has(RECORD) {
            return (id, entry, None);
        }
        entry.record = known.and_then(|known| known.record.clone());
        entry.revocation = known.and_then(|known| known.revocation.clone());
        let read = async {
            if entry.record.is_none() {
                entry.record = record::decode(&self.content(id, RECORD).await?);
                if entry.record.is_none() {
                    tracing::warn!(token.id = %id, "the file of an access token in roadstead/tokens is damaged; unless the metadata service has the token, restore the file or create a new token");
                }
            }
            if entry.has(REVOKED) && entry.revocation.is_none() {
                entry.revocation = serde_json::from_slice(&self.content(id, REVOKED).await?).ok();
            }
            Ok::<(), StoreError>(())
        };
        let failure = read.await.err().map(|error| error.to_string());
        (id, entry, failure)
    }

    async fn content(&self, id: AccessTokenId, fact: &str) -> Result<Bytes, StoreError> {
        let path = path_of(id, fact)?;
        let content = self.0.store.get_lenient(&path, FILE_BYTES).await?;
        Ok(content.unwrap_or_default())
    }

    /// Writes the tokens and revocations that the storage lacks, and the revocations of tokens that the list lacks.
    pub(super) async fn save(
        &self,
        list: &TokenList,
        unlisted: &[(AccessTokenId, Revocation)],
    ) -> Result<(), StoreError> {
        let (now, store, stored) = (self.now(), &*self.0.store, &list.stored);
        let (mut revocations, mut records) = (Vec::new(), Vec::new());
        for (id, revoked) in unlisted {
            let content = serde_json::to_vec(revoked).unwrap_or_default();
            revocations.push((path_of(*id, REVOKED)?, content));
        }
        for (id, token) in list
            .iter()
            .filter(|(_, token)| !is_over(token.token.expires, now))
        {
            if let Some(revoked) = &token.revoked
                && !list.has_fact(id, REVOKED)
            {
                let content = serde_json::to_vec(revoked).unwrap_or_default();
                revocations.push((path_of(id, REVOKED)?, content));
            }
            let found = list.entry(id).and_then(|entry| entry.record.as_ref());
            let content = record::encode(id, token);
            let is_stored = found.is_some_and(|found| record::encode(id, found) == content);
            if !is_stored && !is_over(token.end(), now) {
                records.push((path_of(id, RECORD)?, content));
            }
        }
        if revocations.is_empty() && records.is_empty() && !stored.is_copy {
            return Ok(());
        }
        if !origin::is_original(store).await? {
            if stored.has_records() {
                let notice = Put::flag(own::TOKENS.join(&format!("{RESTORED}{}", now.0))?);
                store.put(vec![notice]).await?;
            }
            origin::renew(store).await?;
        }
        // Revocations are written first, so that no reader finds a revoked token without its revocation.
        if !revocations.is_empty() {
            self.put(revocations).await?;
            origin::renew(store).await?;
        }
        self.put(records).await
    }

    async fn put(&self, files: Vec<(StorePath, Vec<u8>)>) -> Result<(), StoreError> {
        let writes = files.into_iter().map(|(path, content)| {
            let content = content.into();
            self.0.store.put(vec![Put { path, content }])
        });
        let writes: Vec<_> = writes.collect();
        let writes = stream::iter(writes);
        writes.buffer_unordered(AT_ONCE).try_collect().await
    }

    pub(super) async fn add_fact(&self, id: AccessTokenId, fact: &str) -> Result<(), StoreError> {
        self.0.store.put(vec![Put::flag(path_of(id, fact)?)]).await
    }

    pub(super) async fn remove_fact(
        &self,
        id: AccessTokenId,
        fact: &str,
    ) -> Result<(), StoreError> {
        self.0.store.remove_if_exists(&path_of(id, fact)?).await
    }

    /// Removes the files of tokens that ended long ago. The revocation of a token that has not expired by then stays,
    /// since an older copy may have the token.
    pub(super) async fn remove_ended(&self, list: &TokenList) -> Result<(), StoreError> {
        let now = self.now();
        for (id, entry) in &list.stored.tokens {
            let Some(token) = list.get(*id).filter(|token| is_over(token.end(), now)) else {
                continue;
            };
            for fact in &entry.facts {
                if fact != REVOKED || is_over(token.token.expires, now) {
                    self.remove_fact(*id, fact).await?;
                }
            }
        }
        Ok(())
    }

    /// Records that an operator has reviewed the tokens of a restored copy.
    pub(super) async fn end_review(&self) -> Result<(), StoreError> {
        let store = &*self.0.store;
        let stored = self.load().await?;
        if stored.is_copy {
            origin::renew(store).await?;
        }
        for path in &stored.paths {
            if path.name().starts_with(RESTORED) {
                store.remove_if_exists(path).await?;
            }
        }
        Ok(())
    }
}

impl StoredTokens {
    fn listed(paths: Vec<StorePath>) -> Self {
        let mut stored = Self::default();
        for name in paths.iter().map(StorePath::name) {
            if let Some(at) = name.strip_prefix(RESTORED) {
                stored.restored = stored.restored.max(at.parse().ok().map(Timestamp));
            } else if let Some((id, fact)) = name.split_once('.')
                && let Ok(id) = u128::from_str_radix(id, 16)
            {
                let entry = stored.tokens.entry(AccessTokenId(id.to_be_bytes()));
                entry.or_default().facts.push(fact.to_owned());
            }
        }
        Self { paths, ..stored }
    }

    fn has_records(&self) -> bool {
        self.tokens.values().any(|entry| entry.has(RECORD))
    }
}

pub(super) fn is_over(end: Option<Timestamp>, now: Timestamp) -> bool {
    end.is_some_and(|end| end.plus(KEPT_FOR) <= now)
}

fn path_of(id: AccessTokenId, fact: &str) -> Result<StorePath, StoreError> {
    Ok(own::TOKENS.join(&format!("{id}.{fact}"))?)
}
