//! Keeps the storage and the metadata service in step: each gets the tokens and revocations that only the other has.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_auth::{AccountSource, UserAccounts};
use roadstead_metadata_client::{
    AccessTokenCommand, AccessTokenId, AccessTokens, Revocation, Timestamp, Unavailable,
};
use roadstead_storage_driver::StoreError;
use roadstead_storage_driver::claim::Wakeup;
use roadstead_util::Worker;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::admin::{AccessTokenError, AccessTokenLog, creation};
use super::list::TokenList;
use super::owners::{ABSENT_AFTER, OwnerChanges};
use super::{AccessTokenCache, receipt};

/// Changes arrive through the log. This finds files that were lost or restored meanwhile.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// After a failure, and in a process that learns of revocations by the storage alone: a read-only registry, or a node that
/// has not joined yet.
const SHORT_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A read-only registry lists a bucket this often while the mark stays: a revocation that has failed halfway leaves it.
const UNMARKED_INTERVAL: Duration = Duration::from_mins(2);

/// The interval of checks of the htpasswd file, while users own tokens.
const USERS_INTERVAL: Duration = Duration::from_millis(250);

/// Concurrent proposals, which share a sync of the log.
const AT_ONCE: usize = 32;

/// Tokens that a log line names at most.
const NAMED: usize = 50;

const OWNER_REMOVED: &str = "the registry: the owner was removed from the htpasswd file";

impl AccessTokenCache {
    /// `begun` is dropped after the first attempt.
    pub(super) async fn keep(&self, users: &AccountSource, begun: oneshot::Sender<()>) {
        let worker = Worker::new(
            "access tokens",
            "could not bring the access tokens of the storage and the metadata service in step; trying again",
        );
        let mut begun = Some(begun);
        let mut mark = None;
        loop {
            let wakeup = self.0.wakeup.get().cloned().unwrap_or_default();
            let mut wakeups = wakeup.subscribe();
            let kept = worker.attempt(Box::pin(self.keep_once(users))).await;
            drop(begun.take());
            let pause = match &kept {
                Ok(true) => ABSENT_AFTER,
                Ok(false) if self.0.is_writable && !self.known().lacks_log() => CHECK_INTERVAL,
                Ok(false) | Err(_) => SHORT_CHECK_INTERVAL,
            };
            let checked = Instant::now();
            let is_bucket_reader =
                matches!(kept, Ok(false)) && !self.0.is_writable && self.0.files.is_in_bucket();
            let due = async {
                while timeout(pause, wakeups.changed()).await.is_err() {
                    let is_routine = pause == CHECK_INTERVAL;
                    if is_routine && wakeup.may_leave_to_leader(checked) {
                        continue;
                    }
                    // An idle leader reads the mark, too: the wake-up after a revocation may have failed.
                    let reads_mark = (is_routine && wakeup.may_skip_check(checked))
                        || (is_bucket_reader && checked.elapsed() < UNMARKED_INTERVAL);
                    if !(reads_mark && self.0.files.keeps(&mut mark).await) {
                        break;
                    }
                }
            };
            tokio::select! {
                () = self.0.changed.notified() => {}
                () = due => {}
            }
        }
    }

    /// Leaves most checks of a bucket to the leading node, which passes its findings on through the log.
    pub fn share_checks(&self, wakeup: &Wakeup) {
        self.0.wakeup.get_or_init(|| wakeup.clone());
    }

    /// Notices removed users also while no client uses their tokens, and while the storage does not answer.
    pub(super) async fn watch_users(&self, users: &AccountSource) {
        let mut last: Option<UserAccounts> = None;
        loop {
            sleep(USERS_INTERVAL).await;
            if self.owners().is_idle() {
                continue;
            }
            let accounts = users.current().await;
            if !last.is_some_and(|last| last.is_same_version(&accounts)) {
                self.observe_owners(&accounts);
                self.0.changed.notify_one();
            }
            last = Some(accounts);
        }
    }

    /// Returns whether an owner's absence needs another check.
    pub(super) async fn keep_once(&self, users: &AccountSource) -> Result<bool, AccessTokenError> {
        if self.known().lacks_log() {
            self.load().await?;
            return Ok(false);
        }
        let known = self.known().logged.clone();
        let logged = match known {
            Some(logged) => logged,
            None => self.read(Duration::ZERO).await?,
        };
        let loaded = self.load().await;
        let (accounts, now) = (users.current().await, self.0.files.now());
        let mut list = TokenList::clone(&self.known().list);
        let valid: Vec<AccessTokenId> = list.valid(now).map(|(id, _)| id).collect();
        let mut changes = OwnerChanges::default();
        if loaded.is_ok() {
            changes = self.owners().changes(&list, &valid, &accounts);
        }
        let by = OWNER_REMOVED.to_owned();
        let revocation = Revocation { at: now, by };
        for id in &changes.ended {
            list.revoke(*id, &revocation);
        }
        let stored = match loaded {
            Ok(()) if self.0.is_writable => self.store(&list, &changes).await,
            Ok(()) => {
                warn_of_unsaved(&list, &changes.ended);
                Ok(())
            }
            Err(error) => Err(error),
        };
        let failure = stored.err().map(|error| error.to_string());
        self.propose_all(receipt::answers(&logged, failure.as_deref()))
            .await?;
        self.complete_log(&logged, &list).await?;
        match failure.or(list.storage_failure) {
            Some(reason) => Err(AccessTokenError::NotStored(reason)),
            None => Ok(changes.is_pending),
        }
    }

    async fn store(&self, list: &TokenList, changes: &OwnerChanges) -> Result<(), StoreError> {
        let files = &self.0.files;
        files.save(list, &[]).await?;
        for (id, fact) in &changes.added {
            files.add_fact(*id, fact).await?;
        }
        for (id, fact) in &changes.removed {
            files.remove_fact(*id, fact).await?;
        }
        files.remove_ended(list).await?;
        if changes.added.is_empty() && changes.removed.is_empty() && changes.ended.is_empty() {
            return Ok(());
        }
        self.load().await
    }

    /// Revocations come first: they free the names of tokens.
    async fn complete_log(
        &self,
        logged: &AccessTokens,
        list: &TokenList,
    ) -> Result<(), Unavailable> {
        let unrevoked = logged.iter().filter(|(_, record)| record.revoked.is_none());
        let revocations = unrevoked.filter_map(|(id, _)| {
            let by = list.get(id)?.revoked.as_ref()?.by.clone();
            Some(AccessTokenCommand::Revoke { id, by })
        });
        let revocations = revocations.collect();
        self.propose_all(revocations).await?;
        let lacking = list
            .valid(self.0.files.now())
            .filter(|(id, _)| logged.get(*id).is_none());
        let creations =
            lacking.map(|(id, record)| creation(id, record.token.clone(), record.groups.clone()));
        let creations = creations.collect();
        self.propose_all(creations).await
    }

    pub(super) async fn propose_all(
        &self,
        commands: Vec<AccessTokenCommand>,
    ) -> Result<(), Unavailable> {
        let propose = |command| AccessTokenLog::propose(&self.0.metadata, command);
        let proposals: Vec<_> = commands.into_iter().map(propose).collect();
        let outcomes = stream::iter(proposals).buffer_unordered(AT_ONCE);
        outcomes.try_collect::<Vec<_>>().await.map(drop)
    }
}

/// Names the revocations that a registry in read-only mode forgets when it stops.
fn warn_of_unsaved(list: &TokenList, ended: &[AccessTokenId]) {
    if !ended.is_empty() {
        tracing::warn!(
            tokens = names(list, &ended.iter().copied().collect()),
            "the owner of these access tokens was removed, but a registry in read-only mode cannot store their revocation, \
             so they may work again after its restart; run `roadstead token revoke` for each"
        );
    }
}

/// Names the tokens of a restored copy of the storage.
pub(super) fn warn_of_copy(list: &TokenList, now: Timestamp) {
    let ids = list.to_review(now);
    if !ids.is_empty() {
        tracing::warn!(
            count = ids.len(),
            tokens = names(list, &ids),
            "the storage is a restored copy, so access tokens that were revoked after the copy was made may be valid again; \
             review them with `roadstead token list`, then run `roadstead token reviewed`"
        );
    }
}

/// Names the tokens of a log beside a storage without any, as after an upgrade: no file can contradict that log.
pub(super) fn report_takeover(list: &TokenList, now: Timestamp) {
    let ids: BTreeSet<_> = list.valid(now).map(|(id, _)| id).collect();
    if !ids.is_empty() {
        tracing::warn!(
            count = ids.len(),
            tokens = names(list, &ids),
            "the storage has no access tokens yet: taking over those of the metadata service or sessions.redb; \
             if that is an older copy, check `roadstead token list` for tokens that were revoked since"
        );
    }
}

fn names(list: &TokenList, ids: &BTreeSet<AccessTokenId>) -> String {
    let first = ids.iter().take(NAMED);
    let named = first.filter_map(|id| Some(format!("{} ({id})", list.get(*id)?.token.name)));
    named.collect::<Vec<_>>().join(", ")
}
