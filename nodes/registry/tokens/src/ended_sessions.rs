//! Sessions of the web UI that were ended before they expire. Each request with a session asks the storage, so an end
//! holds at all nodes at once, and over restarts.
//!
//! ```text
//! /roadstead/logouts/<digest of the user>/<expiry>-<session>   this session
//!                                         <expiry>-all         all sessions that expire by then
//!                                         groups               the groups of the last single sign-on
//! ```

use std::sync::Arc;
use std::time::Duration;

use roadstead_auth::{Granted, SESSION_LIFETIME, SessionStamp};
use roadstead_config::OIDC_PREFIX;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{
    Driver, Expected, FileStore as _, MemoryDriver, Put, StoreError, StorePath,
};
use roadstead_util::{Clock, unix_seconds};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

const ALL: &str = "all";
const GROUPS: &str = "groups";

/// Records of one user at most. Beyond that, the user's oldest sessions end together.
const PER_USER: usize = 100;

/// Directories report hundreds of groups.
const GROUPS_BYTES: usize = 1 << 20;

/// Records outlast their sessions by this, for nodes with a slow clock. Also the interval of their removal.
const MARGIN: Duration = Duration::from_hours(1);

/// The records of ended sessions.
#[derive(derive_more::Debug)]
#[debug("EndedSessions")]
pub struct EndedSessions {
    store: Arc<dyn Driver>,
    is_writable: bool,
    /// The records that the storage did not take: they hold at least in this process.
    unsaved: MemoryDriver,
    clock: Clock,
}

/// Sessions that expire by `until` have ended if they have another group than these.
#[derive(Serialize, Deserialize)]
struct LoginGroups {
    until: u64,
    groups: Vec<String>,
}

impl EndedSessions {
    pub fn new(store: Arc<dyn Driver>, is_writable: bool, clock: Clock) -> Self {
        let unsaved = MemoryDriver::new();
        Self {
            store,
            is_writable,
            unsaved,
            clock,
        }
    }

    pub async fn has_ended(
        &self,
        granted: &Granted,
        session: SessionStamp,
    ) -> Result<bool, StoreError> {
        for user in spellings(granted.user().unwrap_or_default()) {
            let directory = directory(&user, granted.token().unwrap_or_default())?;
            if self.has_ended_in(&directory, granted, session).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn has_ended_in(
        &self,
        directory: &StorePath,
        granted: &Granted,
        session: SessionStamp,
    ) -> Result<bool, StoreError> {
        for store in [&self.unsaved as &dyn Driver, &*self.store] {
            let records = store.list_paths(directory).await?;
            if records.iter().any(|it| ends(it.name(), session)) {
                return Ok(true);
            }
            if records.iter().any(|it| it.name() == GROUPS)
                && let Some((login, _)) = login_groups(store, directory).await?
                && session.expires <= login.until
                && granted
                    .groups()
                    .iter()
                    .any(|group| !login.groups.contains(group))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub async fn end(&self, granted: &Granted, session: SessionStamp) -> Result<(), StoreError> {
        let user = granted.user().unwrap_or_default();
        let directory = directory(user, granted.token().unwrap_or_default())?;
        let record = Put::flag(directory.join(&name_of(session))?);
        self.write(record, &directory).await
    }

    /// Ends the sessions that this user has begun by password or single sign-on.
    pub async fn end_all(&self, user: &str) -> Result<(), StoreError> {
        let name = format!("{}-{ALL}", self.latest_expiry());
        self.write_for(user, &name, Put::flag).await
    }

    /// Ends the user's sessions that have a group which is not among these any more.
    pub async fn end_outside(&self, user: &str, groups: &[String]) -> Result<(), StoreError> {
        let login = LoginGroups {
            until: self.latest_expiry(),
            groups: groups.to_vec(),
        };
        let content = bytes::Bytes::from(serde_json::to_vec(&login).unwrap_or_default());
        let record = |path| Put {
            path,
            content: content.clone(),
        };
        self.write_for(user, GROUPS, record).await
    }

    async fn write_for(
        &self,
        user: &str,
        name: &str,
        record: impl Fn(StorePath) -> Put,
    ) -> Result<(), StoreError> {
        let mut written = Ok(());
        for user in spellings(user) {
            let directory = directory(&user, "")?;
            let record = record(directory.join(name)?);
            written = written.and(self.write(record, &directory).await);
        }
        written
    }

    async fn write(&self, record: Put, directory: &StorePath) -> Result<(), StoreError> {
        let mut written = Ok(());
        if self.is_writable {
            written = self.store.put(vec![record.clone()]).await;
            if written.is_ok() {
                return self.trim(&*self.store, directory).await;
            }
        }
        self.unsaved.put(vec![record]).await?;
        self.trim(&self.unsaved, directory).await?;
        written
    }

    /// Removes the expired records of a user, and replaces the oldest by one if there are too many.
    async fn trim(&self, store: &dyn Driver, directory: &StorePath) -> Result<(), StoreError> {
        let expired = self.now().saturating_sub(MARGIN.as_secs());
        let paths = store.list_paths(directory).await?;
        let records = paths
            .iter()
            .filter_map(|it| Some((parse(it.name())?.0, it)));
        let mut records: Vec<(u64, &StorePath)> = records.collect();
        records.sort_unstable();
        let mut removed = expired;
        let mut summary = String::new();
        if records.len() > PER_USER {
            removed = removed.max(records[PER_USER / 2].0);
            summary = format!("{removed}-{ALL}");
            store
                .put(vec![Put::flag(directory.join(&summary)?)])
                .await?;
        }
        for (expires, path) in records {
            if expires <= removed && path.name() != summary {
                store.remove_if_exists(path).await?;
            }
        }
        Ok(())
    }

    /// Removes expired records, until the future is dropped.
    pub(crate) async fn sweep_periodically(self: Arc<Self>) {
        loop {
            let writable = self.is_writable.then_some(&*self.store);
            for store in [Some(&self.unsaved as &dyn Driver), writable] {
                if let Some(store) = store
                    && let Err(error) = self.sweep(store).await
                {
                    tracing::debug!(%error, "could not remove the records of expired sessions");
                }
            }
            tokio::time::sleep(MARGIN).await;
        }
    }

    async fn sweep(&self, store: &dyn Driver) -> Result<(), StoreError> {
        for directory in store.list_paths(&own::LOGOUTS).await? {
            self.trim(store, &directory).await?;
            if let Some((login, content)) = login_groups(store, &directory).await?
                && login.until.saturating_add(MARGIN.as_secs()) < self.now()
            {
                let path = directory.join(GROUPS)?;
                store.remove_if(&path, Expected::Content(&content)).await?;
            }
            store.prune(&directory).await?;
        }
        Ok(())
    }

    fn now(&self) -> u64 {
        unix_seconds((self.clock)())
    }

    fn latest_expiry(&self) -> u64 {
        self.now() + SESSION_LIFETIME.as_secs()
    }
}

/// The file `groups`, parsed and as bytes. A damaged one counts as a login without groups, until the next login.
async fn login_groups(
    store: &dyn Driver,
    directory: &StorePath,
) -> Result<Option<(LoginGroups, bytes::Bytes)>, StoreError> {
    let path = directory.join(GROUPS)?;
    let Some(content) = store.get_optional(&path, GROUPS_BYTES).await? else {
        return Ok(None);
    };
    let damaged = LoginGroups {
        until: u64::MAX,
        groups: Vec::new(),
    };
    let login = serde_json::from_slice(&content).unwrap_or(damaged);
    Ok(Some((login, content)))
}

/// The names under which a user's records are kept. A provider or an operator may write an address with other capitals
/// than a session has, so records about all sessions are also under a name that all spellings share. That is no user's
/// name: two users whose names differ only in capitals must not replace each other's own records.
fn spellings(user: &str) -> Vec<String> {
    let mut names = vec![user.to_owned()];
    if user.starts_with(OIDC_PREFIX) && user.contains('@') {
        names.push(format!("any-case:{}", user.to_ascii_lowercase()));
    }
    names
}

/// Sessions of an access token have records of their own, so that its holder cannot end the owner's sessions.
fn directory(user: &str, token: &str) -> Result<StorePath, StoreError> {
    let digest = Sha256::digest(format!("{user}\n{token}"));
    let first = digest.first_chunk().copied().unwrap_or_default();
    Ok(own::LOGOUTS.join(&format!("{:032x}", u128::from_be_bytes(first)))?)
}

fn name_of(session: SessionStamp) -> String {
    format!("{}-{:032x}", session.expires, session.id)
}

fn parse(name: &str) -> Option<(u64, &str)> {
    let (expires, which) = name.split_once('-')?;
    Some((expires.parse().ok()?, which))
}

fn ends(name: &str, session: SessionStamp) -> bool {
    match parse(name) {
        Some((until, ALL)) => session.expires <= until,
        _ => name == name_of(session),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::UNIX_EPOCH;

    use super::*;

    const NOW: u64 = 1_790_000_000;

    fn ann() -> StorePath {
        "/roadstead/logouts/2a3bc05d07d63f60e88df1f854af3142"
            .parse()
            .unwrap()
    }

    async fn names_of_ann(records: &EndedSessions) -> Vec<String> {
        let entries = records.store.list_or_empty(&ann()).await.unwrap();
        entries.into_iter().map(|entry| entry.name).collect()
    }

    fn records() -> (EndedSessions, Arc<AtomicU64>) {
        let now = Arc::new(AtomicU64::new(NOW));
        let seconds = Arc::clone(&now);
        let clock: Clock =
            Arc::new(move || UNIX_EPOCH + Duration::from_secs(seconds.load(Ordering::Relaxed)));
        (
            EndedSessions::new(Arc::new(MemoryDriver::new()), true, clock),
            now,
        )
    }

    #[tokio::test]
    async fn the_records_are_frozen() {
        let (records, _) = records();
        records.end_all("ann").await.unwrap();
        records
            .end_outside("ann", &["oidc:shop".to_owned()])
            .await
            .unwrap();
        let names = names_of_ann(&records).await;
        assert_eq!(names, ["1790043200-all", "groups"]);
        let (_, content) = login_groups(&*records.store, &ann())
            .await
            .unwrap()
            .unwrap();
        assert_eq!(content, r#"{"until":1790043200,"groups":["oidc:shop"]}"#);
        let session = SessionStamp {
            id: 255,
            expires: NOW,
        };
        assert_eq!(
            name_of(session),
            "1790000000-000000000000000000000000000000ff"
        );
    }

    #[tokio::test]
    async fn a_login_with_other_capitals_does_not_restore_a_lost_group() {
        let (records, _) = records();
        records.end_outside("oidc:ann@a", &[]).await.unwrap();
        let shop = ["oidc:shop".to_owned()];
        records.end_outside("oidc:Ann@a", &shop).await.unwrap();
        let own = directory("oidc:ann@a", "").unwrap();
        let (login, _) = login_groups(&*records.store, &own).await.unwrap().unwrap();
        assert!(login.groups.is_empty(), "{:?}", login.groups);
    }

    #[tokio::test]
    async fn records_are_bounded_and_end_their_sessions_until_these_expire() {
        let (records, now) = records();
        let session = |n: u64| SessionStamp {
            id: n.into(),
            expires: NOW + 1000 + n,
        };
        for n in 0..300 {
            let record = Put::flag(ann().join(&name_of(session(n))).unwrap());
            records.write(record, &ann()).await.unwrap();
        }
        records.end_outside("ann", &[]).await.unwrap();
        records.sweep(&*records.store).await.unwrap();
        let names = names_of_ann(&records).await;
        assert!(names.len() <= PER_USER + 1, "{names:?}");
        let has_ended = |n| names.iter().any(|name| ends(name, session(n)));
        assert!((0..300).all(has_ended) && !has_ended(300), "{names:?}");

        now.store(NOW + 14 * 3600, Ordering::Relaxed);
        records.sweep(&*records.store).await.unwrap();
        let left = names_of_ann(&records).await;
        assert!(left.is_empty(), "{left:?}");
    }
}
