//! Changes that wait for the leader: a node saves what a client has changed before it responds. Commands of operators take the same way.
//!
//! ```text
//! /roadstead/replication/notes/<milliseconds in 16 digits>-<id>      changes in JSON, until the leader has recorded them
//! /roadstead/replication/answers/<the same name>                     the result of a command, until its client has read it
//! ```

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_content::{Backend, Cause, ChangeListener, ContentChange, LinkChange, TagUpdate};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::MirrorScope;
use roadstead_storage_driver::layout::own::{REPLICATION_ANSWERS, REPLICATION_PENDING};
use roadstead_storage_driver::{Driver, JsonRecord, Optional as _, StoreError};
use roadstead_util::FailureStreak;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::record::{Key, now};
use crate::status::tag_text;

/// Bytes of a file, and keys in one: in memory while the store fails, too.
const LIMIT: usize = 64 << 20;
const MOST_KEYS: usize = 100_000;

/// Files of one reading, and those that are read or removed at a time.
pub(crate) const PAGE: usize = 1000;
const AT_ONCE: usize = 16;

/// A client waits this long for its pending change to be saved. The link is stored, so it succeeds anyway.
const SAVED_WITHIN: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A new leader begins within the lease of the former one.
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PendingChange {
    Change {
        repository: Name,
        keys: Vec<Key>,
        action: Action,
        at: Timestamp,
    },
    Request(Request),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    Pushed {
        digest: Digest,
        subject: Option<Digest>,
    },
    /// By a client.
    Deleted,
    /// By retention.
    Removed,
}

/// A command of an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Request {
    /// Compares everything with this peer, or with all peers, and retries failed images.
    Compare { peer: Option<String> },
    /// Follows the deletions that wait because of their number.
    Confirm { peer: String },
    /// Lets a peer's change replace an immutable tag.
    Accept {
        repository: Name,
        #[serde(with = "tag_text")]
        tag: Tag,
    },
    /// Gives the tag back to an image that lost it in a conflict; without a digest, to the last one.
    Restore {
        repository: Name,
        #[serde(with = "tag_text")]
        tag: Tag,
        digest: Option<Digest>,
    },
}

/// Why a command was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("{0}")]
    Refused(String),
    #[error(
        "no registry took the command within 30 s: start the registry that has this storage and the section `replication`"
    )]
    Unanswered,
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A sentence for the operator.
pub(crate) type Answer = Result<String, String>;

pub(crate) fn answer_to(file: &str) -> Result<JsonRecord<Answer>, StoreError> {
    Ok(JsonRecord::new(REPLICATION_ANSWERS.join(file)?, LIMIT))
}

async fn save(store: &dyn Driver, changes: &[PendingChange]) -> Result<String, StoreError> {
    let name = format!("{:016}-{}", now().0, uuid::Uuid::new_v4().simple());
    let record = JsonRecord::new(REPLICATION_PENDING.join(&name)?, LIMIT);
    record.save(store, &changes).await?;
    Ok(name)
}

/// Has the leading node carry out a command, and returns its answer.
pub async fn request(store: &dyn Driver, request: Request) -> Result<String, RequestError> {
    let name = save(store, &[PendingChange::Request(request)]).await?;
    let record = answer_to(&name)?;
    let waiting = async {
        loop {
            sleep(POLL_INTERVAL).await;
            if let Some(answer) = record.load_lenient(store).await? {
                return Ok::<_, StoreError>(answer);
            }
        }
    };
    let answer = timeout(ANSWERED_WITHIN, waiting).await;
    // A registry that starts much later must not act on it.
    let path = REPLICATION_PENDING.join(&name).map_err(StoreError::from)?;
    store.remove_if_exists(&path).await?;
    let answer = answer.map_err(|_late| RequestError::Unanswered)??;
    store.remove_if_exists(&record.path).await?;
    answer.map_err(RequestError::Refused)
}

/// The name of a file, and its changes; `None` if this release cannot read them.
pub(crate) type PendingFile = (String, Option<Arc<Vec<PendingChange>>>);

#[derive(Debug)]
pub(crate) struct PendingChanges {
    store: Arc<dyn Driver>,
    mirrored: Arc<MirrorScope>,
    unsaved: Mutex<Unsaved>,
    /// The number of pending changes that this process has saved.
    saved: watch::Sender<u64>,
    /// The files of the last reading. They never change.
    known: Mutex<HashMap<String, Option<Arc<Vec<PendingChange>>>>>,
}

#[derive(Debug, Default)]
struct Unsaved {
    changes: Vec<PendingChange>,
    keys: usize,
    added: u64,
    is_saving: bool,
}

impl PendingChanges {
    pub(crate) fn new(backend: &Backend) -> Arc<Self> {
        Arc::new(Self {
            store: Arc::clone(&backend.store),
            mirrored: Arc::clone(&backend.mirrored),
            unsaved: Mutex::default(),
            saved: watch::Sender::default(),
            known: Mutex::default(),
        })
    }

    /// Changes that come during a write share the next file.
    fn add(
        self: &Arc<Self>,
        name: &Name,
        keys: Vec<Key>,
        action: Action,
    ) -> BoxFuture<'static, ()> {
        let mut unsaved = self.unsaved.lock();
        if unsaved.keys < MOST_KEYS {
            unsaved.keys += keys.len();
            unsaved.changes.push(PendingChange::Change {
                repository: name.clone(),
                keys,
                action,
                at: now(),
            });
        }
        unsaved.added += 1;
        if !std::mem::replace(&mut unsaved.is_saving, true) {
            tokio::spawn(Arc::clone(self).keep_saving());
        }
        let (number, mut saved) = (unsaved.added, self.saved.subscribe());
        Box::pin(async move {
            let waiting = async { saved.wait_for(|it| *it >= number).await.is_ok() };
            let _saved_later = timeout(SAVED_WITHIN, waiting).await;
        })
    }

    async fn keep_saving(self: Arc<Self>) {
        loop {
            let (changes, added) = {
                let mut unsaved = self.unsaved.lock();
                (unsaved.is_saving, unsaved.keys) = (!unsaved.changes.is_empty(), 0);
                (std::mem::take(&mut unsaved.changes), unsaved.added)
            };
            if changes.is_empty() {
                return;
            }
            let failures = FailureStreak::default();
            while let Err(error) = save(&*self.store, &changes).await {
                if failures.begin() {
                    tracing::warn!(%error, "replication: could not note pushes and deletions, and keeps trying; peers get them late");
                }
                sleep(RETRY_PAUSE).await;
            }
            self.saved.send_replace(added);
        }
    }

    /// Reports the pending changes that this process saves.
    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.saved.subscribe()
    }

    async fn names(&self, limit: usize) -> Result<Vec<String>, StoreError> {
        let entries = self.store.list(&REPLICATION_PENDING, None, limit).await;
        let entries = entries.optional()?.unwrap_or_default();
        Ok(entries.into_iter().map(|it| it.name).collect())
    }

    /// When the oldest waiting file was saved.
    pub(crate) async fn oldest(&self) -> Result<Option<Timestamp>, StoreError> {
        let names = self.names(1).await?;
        let time = names.first().and_then(|it| it.split_once('-'));
        Ok(time.and_then(|(time, _id)| time.parse().ok().map(Timestamp)))
    }

    /// The oldest [`PAGE`] files. A file that is missing by the time it is read has been recorded.
    pub(crate) async fn waiting(&self) -> Result<Vec<PendingFile>, StoreError> {
        let files = stream::iter(self.names(PAGE).await?).map(|name| self.read(name));
        let files: Vec<Option<PendingFile>> = files.buffered(AT_ONCE).try_collect().await?;
        let files: Vec<PendingFile> = files.into_iter().flatten().collect();
        *self.known.lock() = files.iter().cloned().collect();
        Ok(files)
    }

    async fn read(&self, name: String) -> Result<Option<PendingFile>, StoreError> {
        let known = self.known.lock().get(&name).cloned();
        if let Some(changes) = known {
            return Ok(Some((name, changes)));
        }
        let Ok(path) = REPLICATION_PENDING.join(&name) else {
            return Ok(None);
        };
        let changes = match self.store.get(&path, LIMIT).await {
            Err(StoreError::NotFound(_)) => return Ok(None),
            Err(StoreError::TooLarge { .. }) => None,
            content => serde_json::from_slice(&content?).ok().map(Arc::new),
        };
        Ok(Some((name, changes)))
    }

    pub(crate) async fn remove(&self, files: Vec<PendingFile>) -> Result<(), StoreError> {
        let removals = stream::iter(files.into_iter().map(|file| file.0).collect::<Vec<_>>());
        let removals = removals.map(|name| async move {
            let path = REPLICATION_PENDING.join(&name)?;
            self.store.remove_if_exists(&path).await
        });
        removals.buffer_unordered(AT_ONCE).try_collect().await
    }
}

impl ChangeListener for PendingChanges {
    fn changed(self: Arc<Self>, change: ContentChange<'_>) -> BoxFuture<'_, ()> {
        if let ContentChange::Tags(update, changes) = change
            && !self.mirrored.contains(update.name)
            && let Some((keys, action)) = keys_of(update, changes)
        {
            return self.add(update.name, keys, action);
        }
        Box::pin(async {})
    }
}

/// `None` for the changes that peers do not get, and for those of replication itself.
fn keys_of(update: &TagUpdate<'_>, changes: &[LinkChange]) -> Option<(Vec<Key>, Action)> {
    use Cause as C;
    let new = &changes.first()?.new;
    let action = match update.origin.cause {
        C::Push | C::Import | C::TagReferrers | C::Restore => Action::Pushed {
            digest: new.clone()?,
            subject: update.pushed?.0.subject.clone().map(|it| it.digest),
        },
        C::Deletion | C::WebDeletion => Action::Deleted,
        C::Retention => Action::Removed,
        C::Replica | C::PeerDeletion | C::Mirror | C::Eviction | C::Repair => return None,
    };
    let keys = changes.iter().map(|it| Key::from(it.reference.clone()));
    let (mut keys, manifest): (Vec<_>, Vec<_>) = keys.partition(|it| it.tag().is_some());
    // The tags of a push stand for its manifest.
    if keys.is_empty() || new.is_none() {
        keys.extend(manifest);
    }
    Some((keys, action))
}
