//! Versions of a tag, and the decision between this site's state and a peer's. Without I/O and without a clock;
//! `tests/models` compiles this file and explores it, so it uses no other module of this crate.

use std::collections::BTreeMap;

use roadstead_oci::Digest;
use serde::{Deserialize, Serialize};

/// The writers in a version; those with the oldest changes are forgotten. A state that is older than all of them then
/// looks concurrent: it is kept as the loser of a conflict, and no deletion removes it.
const MOST_WRITERS: usize = 16;

/// Images of a tag that [`State::seeded`] counts. With more, its counter would reach those of suspect tags.
pub const LONGEST_HISTORY: usize = 3000;

/// The changes that a state has seen: the highest counter of each writer. A writer is one identity of a site.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Version(pub BTreeMap<String, u64>);

impl Version {
    /// Whether this version has seen the change, or a later one of its site.
    pub fn includes(&self, change: &Change) -> bool {
        self.0.get(&change.site).copied().unwrap_or(0) >= change.counter
    }

    fn merge(&mut self, other: &Self) {
        for (site, counter) in &other.0 {
            let own = self.0.entry(site.clone()).or_default();
            *own = (*own).max(*counter);
        }
        self.forget_oldest();
    }

    fn forget_oldest(&mut self) {
        if self.0.len() > MOST_WRITERS {
            let mut writers = Vec::from_iter(std::mem::take(&mut self.0));
            writers.sort_by_key(|(_, counter)| std::cmp::Reverse(*counter));
            self.0.extend(writers.into_iter().take(MOST_WRITERS));
        }
    }
}

/// One push or deletion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Change {
    /// The identity of the site at which a client made it.
    pub site: String,
    /// Its time (but see [`State::suspect`] and [`State::seeded`]), or more: it exceeds every counter that the site had seen, whatever the clocks say.
    pub counter: u64,
    /// A comparison found the link; no push is known. It may be a copy of a peer's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_found: bool,
}

/// What a tag points to, or whether an untagged manifest exists.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Target<D = Digest> {
    /// The manifest with this digest.
    Image(D),
    /// A client deleted it. Peers follow nothing else.
    Deleted,
    /// This site's retention or garbage collection removed it. Only a new push replaces this state;
    /// the site makes it [`Lost`](Self::Lost) to get the image again.
    Removed,
    /// The link is gone for no known reason. Any peer's image replaces it.
    Lost,
}

/// A tag or an untagged manifest at one site.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct State<D = Digest> {
    /// The image, or why there is none.
    pub target: Target<D>,
    /// The time of the original push or deletion, in milliseconds since 1970.
    pub time: u64,
    /// The change that this state shows. After a conflict, the version includes the loser's as well.
    pub change: Change,
    /// The changes that it has seen.
    pub version: Version,
}

impl<D> State<D> {
    /// A change at the site with the identity `site`, which supersedes all `earlier` states.
    pub fn new<'a>(
        target: Target<D>,
        site: &str,
        time: u64,
        earlier: impl IntoIterator<Item = &'a Self>,
    ) -> Self
    where
        D: 'a,
    {
        let mut version = Version::default();
        for state in earlier {
            version.merge(&state.version);
        }
        let highest = version.0.values().copied().max().unwrap_or(0);
        let counter = time.max(highest.saturating_add(1));
        let site = site.to_owned();
        version.0.insert(site.clone(), counter);
        version.forget_oldest();
        Self {
            target,
            time,
            change: Change {
                site,
                counter,
                is_found: false,
            },
            version,
        }
    }

    /// A tag whose link differs from its record, or has none, though no push is known.
    pub fn found(digest: D, site: &str, time: u64, record: Option<&Self>) -> Self {
        let mut state = Self::new(Target::Image(digest), site, time, record);
        state.change.is_found = true;
        state
    }

    /// A listed tag, or a link that nothing explains: its time may be that of a copy. Half the time is its counter: so it loses a conflict against each
    /// recorded push, and tags of this kind keep their order.
    pub fn suspect(digest: D, site: &str, time: u64, record: Option<&Self>) -> Self {
        Self {
            time,
            ..Self::found(digest, site, time / 2, record)
        }
    }

    /// A tag without a record, in a storage that may have begun as a copy of a peer's. It has had so many images, and an
    /// earlier copy of it has had fewer: that number decides a conflict, and only then the time. Like a suspect tag, it
    /// loses against each recorded push.
    pub fn seeded(digest: D, site: &str, time: u64, history: usize) -> Self {
        let coarse = (time >> 14).min((1 << 28) - 1);
        let counter = ((history.min(LONGEST_HISTORY) as u64) << 28) + coarse;
        Self {
            time,
            ..Self::found(digest, site, counter, None)
        }
    }

    /// A tag that a backup has set back. It has seen nothing, and loses each conflict with a push.
    pub fn restored(digest: D, site: &str, time: u64) -> Self {
        Self {
            time,
            ..Self::found(digest, site, 0, None)
        }
    }

    /// A manifest without a push of its own, or a deleted tag from a backup. Every change supersedes it.
    pub fn unversioned(digest: D, time: u64) -> Self {
        Self {
            target: Target::Image(digest),
            time,
            change: Change::default(),
            version: Version::default(),
        }
    }

    /// The same change with another target. [`Target::Removed`] and [`Target::Lost`] are local, and raise no counter.
    #[must_use]
    pub fn with(&self, target: Target<D>) -> Self {
        Self {
            target,
            time: self.time,
            change: self.change.clone(),
            version: self.version.clone(),
        }
    }

    /// The digest, if there is an image.
    pub fn digest(&self) -> Option<&D> {
        match &self.target {
            Target::Image(digest) => Some(digest),
            Target::Deleted | Target::Removed | Target::Lost => None,
        }
    }
}

impl<D: Clone + Ord> State<D> {
    /// This state of a peer, as it is recorded in place of `local`.
    #[must_use]
    pub fn over(&self, local: Option<&Self>) -> Self {
        let mut merged = self.clone();
        if let Some(local) = local {
            merged.version.merge(&local.version);
        }
        merged
    }

    /// Whether this state has seen the other's change, and not the reverse. After conflicts each may have seen the
    /// other's: then this state must have seen more.
    fn supersedes(&self, other: &Self) -> bool {
        let has_seen_more =
            || self.version != other.version && self.over(Some(other)).version == self.version;
        self.version.includes(&other.change)
            && (!other.version.includes(&self.change) || has_seen_more())
    }

    /// The order in a conflict, which is the same at every site: a push beats a deletion, and the later push wins.
    fn rank(&self) -> (bool, u64, &str, Option<&D>) {
        let Change { site, counter, .. } = &self.change;
        (self.digest().is_some(), *counter, site, self.digest())
    }
}

/// What this site's rules say about a tag.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Policy {
    /// The pull rule has `deletions: follow`.
    pub follow_deletions: bool,
    /// The tag is immutable at this site.
    pub immutable: bool,
}

/// What a site does about a peer's state. Each contained state is the record to save.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Decision<D = Digest> {
    /// Nothing.
    Keep,
    /// The link is right already; only the record changes.
    Record(State<D>),
    /// Copy the image, and write the link.
    Take(State<D>),
    /// Remove the link.
    Delete(State<D>),
    /// A conflict that the peer wins: keep the local image restorable, then take the peer's.
    Lose {
        /// The peer's state, with both versions.
        winner: State<D>,
        /// The local image.
        loser: D,
    },
    /// A conflict that this site wins. The record stays as it is: with a merged version, the peer would see no
    /// conflict, and would replace its image without keeping it.
    Win {
        /// The peer's image.
        loser: D,
    },
    /// The peer would replace or delete an immutable tag; an operator decides.
    Blocked,
}

/// Decides between this site's record, which agrees with its link, and a peer's.
pub fn decide<D: Clone + Ord>(
    local: Option<&State<D>>,
    peer: &State<D>,
    policy: Policy,
) -> Decision<D> {
    let is_wanted = match peer.target {
        Target::Image(_) => true,
        Target::Deleted => policy.follow_deletions,
        Target::Removed | Target::Lost => false,
    };
    if !is_wanted {
        return Decision::Keep;
    }
    let next = peer.over(local);
    let Some(local) = local else {
        return fill(next);
    };
    if local.change == peer.change && local.target == peer.target {
        return if next.version == local.version {
            Decision::Keep
        } else {
            Decision::Record(next)
        };
    }
    let is_newer = peer.supersedes(local);
    let prevails = is_newer || (!local.supersedes(peer) && peer.rank() > local.rank());
    let is_unseen = !local.version.includes(&peer.change);
    // A peer that does not pull from this site never learns of a found link, and all its changes would conflict with it.
    let explains = local.change.is_found && is_unseen;
    match &local.target {
        Target::Lost if peer.digest().is_some() => fill(next),
        // A concurrent deletion must not include the local push: it would then remove that push's copies.
        Target::Lost | Target::Removed if is_unseen && (is_newer || peer.digest().is_some()) => {
            fill(next)
        }
        Target::Deleted if prevails => fill(next),
        Target::Lost | Target::Removed | Target::Deleted => Decision::Keep,
        Target::Image(_) if local.supersedes(peer) => Decision::Keep,
        Target::Image(own) => match peer.digest() {
            Some(other) if other == own && (prevails || explains) => Decision::Record(next),
            Some(other) if other == own => Decision::Keep,
            None if !is_newer => Decision::Keep,
            _ if policy.immutable => Decision::Blocked,
            None => Decision::Delete(next),
            Some(_) if is_newer => Decision::Take(next),
            Some(_) if prevails => Decision::Lose {
                winner: next,
                loser: own.clone(),
            },
            Some(other) => Decision::Win {
                loser: other.clone(),
            },
        },
    }
}

/// Accepts a peer's state where this site has no image.
fn fill<D>(next: State<D>) -> Decision<D> {
    if next.digest().is_some() {
        Decision::Take(next)
    } else {
        Decision::Record(next)
    }
}
