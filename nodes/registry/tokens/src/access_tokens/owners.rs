//! Decides whether the owner of a token is still the user who had the name when the token was created.
//!
//! A new password keeps the tokens. They end for good if `roadstead htpasswd -D` has recorded a removal, or if the name was
//! absent from the file and is back with another password hash. With the same hash it is the same user, so a file that
//! was incomplete for a time ends nothing. Empty files `<token id>.<fact>` carry this over restarts and to other nodes:
//!
//! - `password-<digest>`: the owner had this hash.
//! - `absent`: a node saw the name disappear.
//! - `missing`: a node started without the name. Its file may be outdated, so nodes that know the owner disregard this.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, SystemTime};

use roadstead_auth::UserAccounts;
use roadstead_config::OIDC_PREFIX;
use roadstead_metadata_client::{AccessTokenId, AccessTokenRecord};
use tokio::time::Instant;

use super::list::TokenList;

const PASSWORD: &str = "password-";
const ABSENT: &str = "absent";
const MISSING: &str = "missing";

/// A user counts as removed after this absence from the file; a shorter one may be a file that is being written. It is less
/// than the delay of a refused login, so a removal counts by the time that a client is told of it.
pub(super) const ABSENT_AFTER: Duration = Duration::from_millis(500);

/// The same in a file that is being built anew, user by user.
const REBUILT_WITHIN: Duration = Duration::from_mins(5);

/// A node whose file has the owner waits this long before it deletes another node's `absent`: its own file may be outdated.
const FILES_AGREE_AFTER: Duration = Duration::from_mins(10);

/// Remembered hashes of a token's owner at most. Some deployments hash all passwords anew at each release.
const PASSWORDS: usize = 32;

/// The relation of a token to the user who has its owner's name now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ownership {
    Holds,
    /// No user of this name can log in.
    Absent,
    /// The owner was removed for good.
    Ended,
}

/// The owners of tokens as this process has seen them.
#[derive(Debug, Default)]
pub(super) struct OwnerWatch {
    sightings: HashMap<AccessTokenId, OwnerSighting>,
    /// The number of users who own tokens. `None` before the first list of tokens.
    owners: Option<usize>,
}

#[derive(Debug, Default)]
struct OwnerSighting {
    /// `password-<digest>` for the owner's last seen password hash.
    password: Option<String>,
    /// The last version of the file with the owner.
    file: Option<UserAccounts>,
    /// The token is older than this process, so the owner may have been removed while it did not run.
    is_older: bool,
    /// From then on, the owner's absence counts as a removal.
    removed_from: Option<Instant>,
    /// This process has written `missing`.
    is_reported: bool,
    /// From then on, this process removes `absent` if it has the owner.
    clears_at: Option<Instant>,
}

/// The changes that the storage needs.
#[derive(Debug, Default)]
pub(super) struct OwnerChanges {
    pub(super) ended: Vec<AccessTokenId>,
    pub(super) added: Vec<(AccessTokenId, String)>,
    pub(super) removed: Vec<(AccessTokenId, String)>,
    /// An absence is too short to count yet.
    pub(super) is_pending: bool,
}

pub(super) fn local_owner(record: &AccessTokenRecord) -> Option<&str> {
    let owner = record.token.owner.as_deref();
    owner.filter(|owner| !owner.starts_with(OIDC_PREFIX))
}

/// Whether the token's owner is absent or was removed, judged without what a running registry has seen.
pub(super) fn is_orphaned(list: &TokenList, id: AccessTokenId, accounts: &UserAccounts) -> bool {
    OwnerWatch::default().observe(list, id, accounts) != Ownership::Holds
}

impl OwnerWatch {
    /// Follows the tokens that are not revoked.
    pub(super) fn follow(&mut self, list: &TokenList) {
        let owned = list.iter().filter(|(_, record)| record.revoked.is_none());
        let owned = owned.filter_map(|(id, record)| Some((id, local_owner(record)?)));
        let (is_older, mut owners) = (self.owners.is_none(), BTreeSet::new());
        let mut before = std::mem::take(&mut self.sightings);
        for (id, owner) in owned {
            owners.insert(owner);
            let sighting = before.remove(&id).unwrap_or_else(|| OwnerSighting {
                is_older,
                clears_at: is_older.then(Instant::now),
                ..OwnerSighting::default()
            });
            self.sightings.insert(id, sighting);
        }
        self.owners = Some(owners.len());
    }

    pub(super) fn is_idle(&self) -> bool {
        self.sightings.is_empty()
    }

    pub(super) fn observe_all(&mut self, list: &TokenList, accounts: &UserAccounts) {
        for (id, _) in list.iter().filter(|(_, record)| record.revoked.is_none()) {
            self.observe(list, id, accounts);
        }
    }

    pub(super) fn observe(
        &mut self,
        list: &TokenList,
        id: AccessTokenId,
        accounts: &UserAccounts,
    ) -> Ownership {
        let Some(record) = list.get(id) else {
            return Ownership::Absent;
        };
        let Some(owner) = local_owner(record) else {
            return Ownership::Holds;
        };
        if accounts.removed_at(owner) >= Some(SystemTime::from(record.created)) {
            return Ownership::Ended;
        }
        let has = |fact: &str| list.has_fact(id, fact);
        let seen = self.sightings.entry(id).or_default();
        let Some(fingerprint) = accounts.fingerprint(owner) else {
            let is_known = seen.password.is_some() || passwords(list, id).next().is_some();
            let is_expected = seen.password.is_some() || seen.is_older;
            // Operators do not remove several users at once and leave none.
            let had_several = seen.file.as_ref().is_some_and(|file| file.count() > 1);
            let is_wrong_file =
                accounts.count() == 0 && (had_several || self.owners > Some(1) || !is_known);
            if seen.removed_from.is_none()
                && is_expected
                && !is_wrong_file
                && !accounts.lists(owner)
            {
                let is_rebuilt = seen
                    .file
                    .as_ref()
                    .is_some_and(|file| accounts.is_rebuild_of(file));
                let grace = if is_rebuilt {
                    REBUILT_WITHIN
                } else {
                    ABSENT_AFTER
                };
                seen.removed_from = Some(Instant::now() + grace);
            }
            return Ownership::Absent;
        };
        let password = format!("{PASSWORD}{fingerprint}");
        let is_same = has(&password) || seen.password.as_ref() == Some(&password);
        let was_absent =
            seen.is_absent() || has(ABSENT) || (has(MISSING) && seen.password.is_none());
        if was_absent && !is_same {
            return Ownership::Ended;
        }
        if seen.is_absent() {
            seen.clears_at = Some(Instant::now());
        }
        (seen.password, seen.file) = (Some(password), Some(accounts.clone()));
        (seen.removed_from, seen.is_reported) = (None, false);
        Ownership::Holds
    }

    /// Observes the owners of these tokens.
    pub(super) fn changes(
        &mut self,
        list: &TokenList,
        ids: &[AccessTokenId],
        accounts: &UserAccounts,
    ) -> OwnerChanges {
        let mut changes = OwnerChanges::default();
        for id in ids {
            let ownership = self.observe(list, *id, accounts);
            match (ownership, self.sightings.get_mut(id)) {
                (_, None) => {}
                (Ownership::Ended, Some(_)) => changes.ended.push(*id),
                (Ownership::Absent, Some(seen)) => seen.report_absent(*id, list, &mut changes),
                (Ownership::Holds, Some(seen)) => seen.report_present(*id, list, &mut changes),
            }
        }
        changes
    }
}

impl OwnerSighting {
    fn is_absent(&self) -> bool {
        self.removed_from.is_some_and(|from| from <= Instant::now())
    }

    fn report_absent(&mut self, id: AccessTokenId, list: &TokenList, changes: &mut OwnerChanges) {
        let lacks = |fact: &&str| !list.has_fact(id, fact);
        if !self.is_absent() {
            let soon = Instant::now() + ABSENT_AFTER;
            changes.is_pending |= self.removed_from.is_some_and(|from| from <= soon);
        } else if let Some(password) = &self.password {
            let facts = [password.as_str(), ABSENT].into_iter().filter(lacks);
            changes
                .added
                .extend(facts.map(|fact| (id, fact.to_owned())));
        } else if !std::mem::replace(&mut self.is_reported, true) && lacks(&MISSING) {
            changes.added.push((id, MISSING.to_owned()));
        }
    }

    fn report_present(&mut self, id: AccessTokenId, list: &TokenList, changes: &mut OwnerChanges) {
        let has = |fact: &str| list.has_fact(id, fact);
        if let Some(password) = self.password.as_ref().filter(|password| !has(password)) {
            changes.added.push((id, password.clone()));
            if passwords(list, id).count() >= PASSWORDS {
                changes
                    .removed
                    .extend(passwords(list, id).map(|fact| (id, fact.clone())));
            }
        }
        if has(MISSING) {
            changes.removed.push((id, MISSING.to_owned()));
        }
        let now = Instant::now();
        if !has(ABSENT) {
            self.clears_at = None;
        } else if *self.clears_at.get_or_insert(now + FILES_AGREE_AFTER) <= now {
            changes.removed.push((id, ABSENT.to_owned()));
        }
    }
}

fn passwords(list: &TokenList, id: AccessTokenId) -> impl Iterator<Item = &String> {
    let facts = list.entry(id).into_iter().flat_map(|it| &it.facts);
    facts.filter(|fact| fact.starts_with(PASSWORD))
}
