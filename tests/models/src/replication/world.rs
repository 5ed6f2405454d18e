//! The sites, their clients and faults, and what the clients may expect.

use super::leader::{PendingChange, Record, Write};
use super::version::{Decision, State, Target};
use super::{Clients, Fault, Flaw, Replicating, Step};

/// Changes of clients, one bit each. The first stands for the image that all sites have at the start.
pub(super) type Changes = u8;

const FIRST_IMAGE: u8 = 0;

/// Clocks show a real date, since the counters of seeded tags must stay below it.
const EPOCH: u64 = 1_800_000_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Link {
    pub(super) image: Option<u8>,
    /// The change that it shows. The protocol does not know this.
    pub(super) shows: Changes,
}

/// What a leader can find out about a link that differs from its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Origin {
    Unknown,
    Backup,
    /// It has no record in the site's first log, and has had so many images.
    Seed(usize),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Site {
    pub(super) link: Link,
    pub(super) origin: Origin,
    pub(super) pending: Vec<PendingChange>,
    /// So many of them are recorded, and not removed yet.
    pub(super) recorded_pending: usize,
    pub(super) record: Record,
    pub(super) intention: Option<Record>,
    /// Restorable images, one bit each.
    pub(super) losers: u8,
    pub(super) writer: String,
    /// A peer's record, as it was read.
    pub(super) offer: Option<Record>,
    pub(super) write: Option<Write>,
    /// The former leader's.
    pub(super) late_write: Option<Write>,
}

impl Site {
    pub(super) fn is_idle(&self) -> bool {
        self.offer.is_none() && self.write.is_none() && self.late_write.is_none()
    }

    pub(super) fn set_link(&mut self, link: Link) {
        (self.link, self.origin) = (link, Origin::Unknown);
        for write in self.write.iter_mut().chain(&mut self.late_write) {
            write.has_link_moved = true;
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ClientChange {
    image: Option<u8>,
    /// The changes that it has replaced, also through others.
    follows: Changes,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    pub(super) sites: Vec<Site>,
    changes: Vec<ClientChange>,
    has_failed: bool,
    /// By replication.
    pub(super) has_replaced_a_link: bool,
}

fn start(model: &Replicating) -> (Link, Record) {
    if model.clients == Clients::Immutable {
        let (image, shows) = (None, 1);
        return (Link { image, shows }, Record::blank());
    }
    let record = Record {
        state: State::new(Target::Image(FIRST_IMAGE), "0", 0, None),
        shows: 1,
        is_taken: false,
    };
    (record.link(), record)
}

impl World {
    pub(super) fn new(model: &Replicating) -> Self {
        let (link, record) = start(model);
        let site = |number: usize| Site {
            link,
            origin: Origin::Unknown,
            pending: Vec::new(),
            recorded_pending: 0,
            record: record.clone(),
            intention: None,
            losers: 0,
            writer: number.to_string(),
            offer: None,
            write: None,
            late_write: None,
        };
        Self {
            sites: (0..model.sites).map(site).collect(),
            changes: vec![ClientChange {
                image: link.image,
                follows: 0,
            }],
            has_failed: false,
            has_replaced_a_link: false,
        }
    }

    /// The site's clock.
    pub(super) fn now(&self, site: usize) -> u64 {
        EPOCH + self.changes.len() as u64 + if site == 0 { 10 } else { 0 }
    }

    pub(super) fn possible_changes(&self, model: &Replicating, site: usize) -> Vec<Option<u8>> {
        let new = u8::try_from(self.changes.len()).expect("few changes");
        let has_tag = self.sites[site].link.image.is_some();
        let mut images = match model.clients {
            _ if new > model.changes => return Vec::new(),
            Clients::Immutable if has_tag => return Vec::new(),
            Clients::NewImages => vec![Some(new)],
            Clients::Immutable => vec![Some(1), Some(new)],
            Clients::Rollbacks => vec![Some(FIRST_IMAGE), Some(1), Some(new)],
        };
        images.dedup();
        images.extend(has_tag.then_some(None));
        images
    }

    pub(super) fn change(&mut self, site: usize, image: Option<u8>) {
        let (shows, time) = (1 << self.changes.len(), self.now(site));
        let here = &self.sites[site];
        // A push that is not recorded yet is replaced, even if a copy has come between the two.
        let unrecorded = here.pending.iter().skip(here.recorded_pending);
        // A copy has arrived when its record is saved: until then, a client's change is concurrent with it.
        let shown = if here.intention.is_some() {
            here.record.shows
        } else {
            here.link.shows
        };
        let seen = unrecorded.fold(shown, |all, change| all | change.link.shows);
        let follows = self.among(seen).fold(seen, |all, it| all | it.follows);
        self.changes.push(ClientChange { image, follows });
        let link = Link { image, shows };
        self.sites[site].set_link(link);
        self.sites[site].pending.push(PendingChange { link, time });
    }

    fn among(&self, changes: Changes) -> impl Iterator<Item = &ClientChange> {
        let numbered = self.changes.iter().enumerate();
        numbered.filter_map(move |(number, it)| (changes & (1 << number) != 0).then_some(it))
    }

    pub(super) fn may_fail(&self, model: &Replicating, site: usize) -> bool {
        match model.fault {
            _ if self.has_failed => false,
            None => false,
            Some(Fault::Crash | Fault::LostRecords | Fault::OldRecords) => true,
            Some(Fault::SecondLeader) => self.sites[site].write.is_some(),
            Some(Fault::OldStorage | Fault::LostLink) => self.is_at_rest(model),
            Some(Fault::OldLink | Fault::Seeded | Fault::SeededWithoutRecords) => {
                self.sites[site].link.image > Some(FIRST_IMAGE) && self.is_at_rest(model)
            }
        }
    }

    pub(super) fn fail(&mut self, model: &Replicating, site: usize) {
        self.has_failed = true;
        if model.fault == Some(Fault::SeededWithoutRecords) {
            for other in &mut self.sites {
                (other.record, other.origin) = (Record::blank(), Origin::Seed(2));
                other.writer.push('+');
            }
        }
        let (site, (link, record)) = (&mut self.sites[site], start(model));
        if !model.has(Flaw::SameWriter) {
            site.writer.push('+');
        }
        (site.offer, site.recorded_pending) = (None, 0);
        let write = site.write.take();
        match model.fault {
            None | Some(Fault::Crash) => {}
            Some(Fault::SecondLeader) => site.late_write = write,
            Some(Fault::LostRecords) => (site.record, site.intention) = (Record::blank(), None),
            Some(Fault::OldRecords) => (site.record, site.intention) = (record, None),
            Some(Fault::OldStorage) => {
                (site.link, site.record, site.intention) = (link, record, None);
            }
            Some(Fault::LostLink) => site.link.image = None,
            // Until the leader has noticed, a client's change replaces the recorded one.
            Some(Fault::OldLink) => (site.link.image, site.origin) = (link.image, Origin::Backup),
            Some(Fault::Seeded | Fault::SeededWithoutRecords) => {
                (site.link, site.record, site.origin) = (link, Record::blank(), Origin::Seed(1));
            }
        }
    }

    /// What each site decides about each peer's record.
    fn decisions<'a>(&'a self, model: &'a Replicating) -> impl Iterator<Item = Decision<u8>> + 'a {
        let sites = self.sites.iter();
        sites.flat_map(move |site| {
            self.sites
                .iter()
                .map(move |peer| site.decide(model, &peer.record))
        })
    }

    /// Whether no leader has anything to write.
    pub(super) fn is_at_rest(&self, model: &Replicating) -> bool {
        let has_work = |site: usize| {
            !self.sites[site].pending.is_empty() || self.may_take(model, site, Step::Compare)
        };
        let writes = |decision: Decision<u8>| match decision {
            Decision::Keep | Decision::Blocked => false,
            Decision::Win { .. } => model.has(Flaw::WinnerMerges),
            _ => true,
        };
        self.sites.iter().all(Site::is_idle)
            && !(0..model.sites).any(has_work)
            && !self.decisions(model).any(writes)
    }

    /// Sites may differ in a deletion that they do not follow, and in an immutable tag if they report it.
    pub(super) fn differs_only_by_rule(&self, model: &Replicating) -> bool {
        self.sites.iter().all(|site| {
            self.sites
                .iter()
                .all(|peer| match (site.link.image, peer.link.image) {
                    (own, other) if own == other => true,
                    (Some(_), Some(_)) => site.decide(model, &peer.record) == Decision::Blocked,
                    _ => !model.follows_deletions,
                })
        })
    }

    fn replaced(&self) -> Changes {
        self.changes.iter().fold(0, |all, it| all | it.follows)
    }

    /// The changes that no client has replaced.
    fn latest(&self) -> impl Iterator<Item = &ClientChange> {
        self.among(!self.replaced())
    }

    pub(super) fn has_each_push(&self) -> bool {
        self.latest().all(|push| {
            let Some(image) = push.image else { return true };
            let has_it =
                |site: &Site| site.link.image == push.image || site.losers & (1 << image) != 0;
            // Concurrent pushes of one image count as one.
            let mut concurrent = self.among(self.replaced() & !push.follows);
            self.sites.iter().any(has_it) || concurrent.any(|it| it.image == push.image)
        })
    }

    /// In doubt an image is kept, so one from a backup or a copy beats a deletion.
    pub(super) fn may_undo_a_deletion(&self, model: &Replicating) -> bool {
        use Fault::{OldLink, Seeded, SeededWithoutRecords};
        matches!(model.fault, Some(OldLink | Seeded | SeededWithoutRecords))
            && self.has_failed
            && self.latest().any(|it| it.image.is_none())
    }

    pub(super) fn shows_latest_changes(&self) -> bool {
        let is_latest = |site: &Site| self.latest().any(|it| it.image == site.link.image);
        self.sites.iter().all(is_latest)
    }

    pub(super) fn lacks_only_deleted_tags(&self) -> bool {
        self.sites.iter().all(|site| site.link.image.is_some())
            || self.latest().any(|it| it.image.is_none())
    }

    pub(super) fn has_had_a_conflict(&self, model: &Replicating) -> bool {
        self.sites.iter().any(|site| site.losers != 0)
            || self.decisions(model).any(|it| it == Decision::Blocked)
    }
}
