//! A state of a peer, and what this site does about it.

use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_tag_rules::subject_of;

use crate::peer::Peer;
use crate::record::{Key, Listed, Record, now};
use crate::version::{Decision, Policy, State, Target, decide};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Offer {
    /// The repository's name at the peer.
    pub(crate) remote: Name,
    pub(crate) key: Key,
    pub(crate) change: Offered,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Offered {
    /// From a feed.
    Recorded(Box<Record>),
    /// From a listing.
    Listed(Digest),
    /// A listed tag has this former image again, and the peer has nothing left of the later one.
    Reverted(Digest),
    /// A listed manifest that belongs to the image with this digest.
    Referrer(Digest),
    /// A client has read the image with this digest through. The manifest is its own or belongs to it, and has no link here.
    Wanted(Digest),
    /// A complete listing lacks the tag, and the peer confirms that it is gone.
    Unlisted {
        /// The listing has signs of a restored backup.
        is_suspect: bool,
    },
}

/// See [`Listed::place`].
fn place(peer: &Peer, remote: &Name) -> String {
    let place = format!("{} {remote}", peer.settings.remote.remote_url);
    let hash = Digest::of(Algorithm::Sha256, place.as_bytes());
    hash.hex().chars().take(12).collect()
}

impl Record {
    /// The tag's origin, if it is a listing of this peer. An entry may get another name or another address.
    fn origin_at(&self, peer: &Peer, remote: &Name) -> Option<&Listed> {
        let listed = self.listed.as_ref()?;
        let is_same = listed.peer == peer.name || listed.place == Some(place(peer, remote));
        is_same.then_some(listed)
    }

    /// Whether the tag's state came from this peer, so that a listing of the peer may change it.
    pub(crate) fn follows(&self, peer: &Peer, remote: &Name) -> bool {
        self.origin_at(peer, remote).is_some() || self.peer.as_ref() == Some(&peer.name)
    }
}

impl Offer {
    pub(crate) fn digest(&self) -> Option<&Digest> {
        match (&self.change, &self.key) {
            (Offered::Recorded(record), _) => record.digest(),
            (Offered::Listed(digest) | Offered::Reverted(digest), _)
            | (Offered::Referrer(_) | Offered::Wanted(_), Key::Manifest(digest)) => Some(digest),
            (Offered::Referrer(_) | Offered::Wanted(_) | Offered::Unlisted { .. }, _) => None,
        }
    }

    /// The image to which a signature or another referrer belongs.
    pub(crate) fn subject(&self) -> Option<Digest> {
        let subject = match (&self.key, &self.change) {
            (Key::Tag(tag), _) => subject_of(tag),
            (_, Offered::Recorded(record)) => record.subject.clone(),
            (_, Offered::Referrer(subject) | Offered::Wanted(subject)) => Some(subject.clone()),
            _ => None,
        };
        subject.filter(|it| self.digest().is_some_and(|own| own != it))
    }

    pub(crate) fn state(&self) -> Option<&State> {
        match &self.change {
            Offered::Recorded(record) => Some(&record.state),
            _ => None,
        }
    }

    /// Whether the change may be that of a restored backup.
    pub(crate) fn is_suspect(&self) -> bool {
        matches!(
            self.change,
            Offered::Reverted(_) | Offered::Unlisted { is_suspect: true }
        )
    }

    pub(crate) fn decide(
        &self,
        local: &Record,
        policy: Policy,
        (peer, writer): (&Peer, &str),
    ) -> Decision {
        if let Some(state) = self.state() {
            return decide(Some(&local.state), state, policy);
        }
        let target = &local.state.target;
        let listed = local.origin_at(peer, &self.remote);
        let place = Some(place(peer, &self.remote));
        let is_from_elsewhere = listed.is_some_and(|it| it.place != place);
        let Some(digest) = self.digest() else {
            let deleted = State::new(Target::Deleted, writer, now().0, [&local.state]);
            return match (listed, target) {
                _ if is_from_elsewhere || !policy.follow_deletions => Decision::Keep,
                (Some(_), Target::Image(_)) if policy.immutable => Decision::Blocked,
                (Some(_), Target::Image(_)) => Decision::Delete(deleted),
                _ => Decision::Keep,
            };
        };
        let next = match self.key {
            Key::Tag(_) => State::suspect(digest.clone(), writer, now().0, Some(&local.state)),
            Key::Manifest(_) => State::unversioned(digest.clone(), now().0),
        };
        let is_from_peer = local.follows(peer, &self.remote);
        // A registry without versions changes only what it has brought: a push or a deletion at this site wins.
        match target {
            Target::Lost => Decision::Take(next),
            Target::Image(_) | Target::Removed if matches!(self.change, Offered::Wanted(_)) => {
                Decision::Take(local.state.with(next.target))
            }
            _ if self.key.tag().is_none() => Decision::Keep,
            Target::Image(own) if own == digest => {
                let has_no_origin =
                    local.state.change.is_found && local.listed.is_none() && local.peer.is_none();
                let is_outdated = |it: &Listed| {
                    let is_own_copy = local.peer.as_ref() == Some(&it.peer);
                    is_own_copy && (is_from_elsewhere || it.peer != peer.name)
                };
                if has_no_origin || listed.is_some_and(is_outdated) {
                    Decision::Record(local.state.clone())
                } else {
                    Decision::Keep
                }
            }
            Target::Image(_) if is_from_peer && (policy.immutable || self.is_suspect()) => {
                Decision::Blocked
            }
            Target::Image(_) if is_from_peer => Decision::Take(next),
            Target::Deleted if listed.is_some() => Decision::Take(next),
            Target::Removed if listed.is_some_and(|it| it.digest != *digest) => {
                Decision::Take(next)
            }
            Target::Image(_) | Target::Deleted | Target::Removed => Decision::Keep,
        }
    }

    /// The record in which this site has taken the offer. All that the peer had at the time `after` was offered earlier.
    pub(crate) fn taken(
        &self,
        local: &Record,
        state: State,
        peer: &Peer,
        after: Option<Timestamp>,
    ) -> Record {
        // A tag that this site has lost, or has already, is offered without a new push.
        let is_new = *local == Record::blank()
            || (local.state.target != Target::Lost && local.digest() != self.digest());
        let listed = match &self.change {
            Offered::Recorded(record) => record.listed.clone(),
            Offered::Listed(digest) | Offered::Reverted(digest) if self.key.tag().is_some() => {
                Some(Listed {
                    peer: peer.name.clone(),
                    digest: digest.clone(),
                    place: Some(place(peer, &self.remote)),
                    after: after.filter(|_| is_new),
                })
            }
            Offered::Unlisted { .. } => local.listed.clone(),
            Offered::Listed(_)
            | Offered::Reverted(_)
            | Offered::Referrer(_)
            | Offered::Wanted(_) => None,
        };
        Record {
            subject: self.subject().filter(|_| self.key.tag().is_none()),
            peer: Some(peer.name.clone()),
            listed,
            pushed: match &self.change {
                Offered::Recorded(record) if record.state.change == state.change => record.pushed,
                // An operator has accepted the peer's image.
                Offered::Recorded(record) if record.digest() == state.digest() => {
                    Some(record.push_time())
                }
                _ => local.pushed.filter(|_| local.state.change == state.change),
            },
            ..local.successor(state)
        }
    }
}
