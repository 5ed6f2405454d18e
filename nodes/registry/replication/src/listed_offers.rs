//! Offers the images of a peer without a feed to the pull loop, which compares them with the records.

use parking_lot::Mutex;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_upstream::PullError;
use roadstead_util::system_clock;

use crate::inbox::Inbox;
use crate::listing::{Arrivals, Evidence, ListedImage, ListedRepository, Listing, PRODUCT};
use crate::offer::{Offer, Offered};
use crate::record::{Key, Record};
use crate::rules::Selection;
use crate::status::{SourceKind, StatusBoard};
use crate::version::Decision;

/// What the peer no longer has. The deletions are offered last: a sign in one repository holds those of all.
#[derive(Default)]
struct Losses {
    tags: Vec<(Name, Tag)>,
    /// The first sign of a restored backup.
    sign: Option<String>,
    /// Repositories without any tag, sorted.
    empty: Vec<Name>,
}

/// One listing of all repositories that the rules select.
pub(crate) async fn list(inbox: &Inbox) {
    let (peer, site, begun) = (&inbox.peer, &inbox.site, system_clock()());
    let listing = Listing::new(peer, &site.content.backend.store);
    Box::pin(identify(&listing, &site.status)).await;
    let (names, mut first) = listing.repositories().await;
    let (mut count, mut losses) = (usize::from(first.is_some()), Losses::default());
    let is_first = site.status.update(&peer.name, |it| it.compared.is_none());
    if is_first == Some(true) && !listing.is_interrupted() {
        inbox.expect_repositories(&names);
    }
    for name in &names {
        let Some(selection) = peer.rules.of_remote(name) else {
            continue;
        };
        inbox.wait_for_room().await;
        let comparison = Comparison::new(&listing, &selection, inbox);
        let failures = Box::pin(comparison.run(&mut losses)).await;
        if failures.is_empty() && inbox.refusal.lock().is_none() {
            inbox.set_offered(&selection.local, true);
        }
        count += failures.len();
        first = first.or_else(|| failures.into_iter().next());
        if first.is_some() && listing.is_interrupted() {
            break;
        }
    }
    if !listing.is_interrupted() {
        let is_suspect = losses.sign.is_some();
        for (remote, tag) in losses.tags {
            inbox.offer(Offer {
                remote,
                key: Key::Tag(tag),
                change: Offered::Unlisted { is_suspect },
            });
        }
        let is_shown = |name: &Name| losses.empty.binary_search(name).is_err();
        let shown = first
            .is_none()
            .then(|| names.into_iter().filter(is_shown).collect());
        let notice = losses.sign.or_else(|| peer.rules.advice(shown.as_ref()));
        inbox.report(|status| status.notice = notice);
    }
    match first {
        None => inbox.reached_end(begun),
        Some(first) if count == 1 => inbox.failed(first),
        Some(first) => inbox.failed(format!(
            "{first} (`roadstead replication preview` shows all {count} failures)"
        )),
    }
}

/// Of one repository with its records.
pub(crate) struct Comparison<'a> {
    listing: &'a Listing<'a>,
    selection: &'a Selection<'a>,
    inbox: &'a Inbox,
    arrivals: Arrivals,
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(
        listing: &'a Listing<'a>,
        selection: &'a Selection<'a>,
        inbox: &'a Inbox,
    ) -> Self {
        Self {
            listing,
            selection,
            inbox,
            arrivals: Arrivals::new(&inbox.site.records, &inbox.peer, &selection.local),
        }
    }

    /// Offers one tag with the signatures and referrers of its image, between two listings. Only a listing follows a deletion.
    pub(crate) async fn one_tag(
        &self,
        listed: &ListedRepository<'_>,
        tag: &Tag,
    ) -> Result<(), String> {
        let moved_back = Mutex::new(Vec::new());
        let found = |image| self.offer_unless_moved_back(image, &moved_back);
        let visited = listed.visit_tag(tag.clone(), &found).await;

        for (tag, former) in moved_back.into_inner() {
            let examined = self
                .examine_move(&tag, former, &mut Losses::default())
                .await;
            let name = &self.selection.remote;
            examined.map_err(|error| format!("could not look up {name}:{tag}: {error}"))?;
        }
        visited
    }

    /// Returns the failures.
    async fn run(&self, losses: &mut Losses) -> Vec<String> {
        let listed = match self.listing.repository(self.selection).await {
            Ok(listed) => listed,
            Err(failure) => return vec![failure],
        };
        let moved_back = Mutex::new(Vec::new());
        let found = |image| self.offer_unless_moved_back(image, &moved_back);
        let mut failures = listed.visit(&found).await;
        let moved_back = moved_back.into_inner().into_iter();
        let mut changed: Vec<_> = moved_back
            .map(|(tag, former)| (tag, Some(former)))
            .collect();
        // A repository without any tag proves nothing: the peer may have lost its storage.
        if listed.tags.is_empty() {
            losses.empty.push(self.selection.remote.clone());
        } else {
            let keys = self.inbox.site.records.table().keys(&self.selection.local);
            let tags = keys.iter().filter_map(Key::tag);
            let absent = tags.filter(|it| listed.tags.binary_search(it).is_err());
            changed.extend(absent.map(|it| (it.clone(), None)));
        }
        for (tag, former) in changed {
            let examined = match former {
                Some(former) => self.examine_move(&tag, former, losses).await,
                None => self.examine_absence(&tag, losses).await,
            };
            if let Err(error) = examined {
                let name = &self.selection.remote;
                failures.push(format!("could not look up {name}:{tag}: {error}"));
            }
        }
        failures
    }

    fn offer_unless_moved_back(&self, listed: ListedImage, moved_back: &Mutex<Vec<(Tag, Digest)>>) {
        let ListedImage { tag, digest, image } = listed;
        match tag {
            Some(tag) if self.moves_back(&tag, &digest) => moved_back.lock().push((tag, digest)),
            Some(tag) => self.offer(Key::Tag(tag), Offered::Listed(digest)),
            None => self.offer(Key::Manifest(digest), Offered::Referrer(image)),
        }
    }

    fn offer(&self, key: Key, change: Offered) {
        let remote = self.selection.remote.clone();
        self.inbox.offer(Offer {
            remote,
            key,
            change,
        });
    }

    fn record(&self, tag: &Tag) -> Record {
        let records = &self.inbox.site.records;
        records.get(&self.selection.local, &Key::Tag(tag.clone()))
    }

    fn would_change(&self, tag: &Tag, record: &Record, change: Offered) -> bool {
        let (remote, key) = (self.selection.remote.clone(), Key::Tag(tag.clone()));
        let image = (self.selection.local.clone(), key.clone());
        self.inbox.decide(
            &image,
            &Offer {
                remote,
                key,
                change,
            },
            record,
        ) != Decision::Keep
    }

    fn moves_back(&self, tag: &Tag, listed: &Digest) -> bool {
        let record = self.record(tag);
        record.digest().is_some_and(|it| it != listed)
            && self.arrivals.is_former(listed, &record)
            && self.would_change(tag, &record, Offered::Listed(listed.clone()))
    }

    async fn evidence(&self, record: &Record) -> Result<Evidence, PullError> {
        match record.digest() {
            Some(image) => Box::pin(self.listing.evidence(&self.selection.remote, image)).await,
            None => Ok(Evidence::Nothing),
        }
    }

    /// A client's rollback leaves the later image at the peer.
    async fn examine_move(
        &self,
        tag: &Tag,
        former: Digest,
        losses: &mut Losses,
    ) -> Result<(), PullError> {
        let change = if self.evidence(&self.record(tag)).await? == Evidence::Nothing {
            self.record_sign(
                tag,
                "has a former image again, and the later one is gone",
                losses,
            );
            Offered::Reverted(former)
        } else {
            Offered::Listed(former)
        };
        self.offer(Key::Tag(tag.clone()), change);
        Ok(())
    }

    async fn examine_absence(&self, tag: &Tag, losses: &mut Losses) -> Result<(), PullError> {
        let (name, record) = (&self.selection.remote, self.record(tag));
        let unlisted = Offered::Unlisted { is_suspect: true };
        if !self.would_change(tag, &record, unlisted.clone()) {
            // This ends the wait of an earlier offer.
            self.offer(Key::Tag(tag.clone()), unlisted);
            return Ok(());
        }
        let reference = Reference::Tag(tag.clone());
        if self.listing.resolve(name, &reference).await?.is_some() {
            return Ok(());
        }
        match self.evidence(&record).await? {
            Evidence::Nothing => self.record_sign(tag, "is gone with its layers", losses),
            Evidence::Manifest if self.arrivals.is_tagged_later(&record) => {
                self.record_sign(tag, "is gone, and its image is older than the tag", losses);
            }
            Evidence::Manifest | Evidence::Blobs => {}
        }
        losses.tags.push((name.clone(), tag.clone()));
        Ok(())
    }

    fn record_sign(&self, tag: &Tag, sign: &str, losses: &mut Losses) {
        let name = &self.selection.remote;
        losses.sign.get_or_insert_with(|| {
            format!(
                "the peer may have been restored from a backup: there, {name}:{tag} {sign}. To keep such tags, push them \
                 to the peer again"
            )
        });
    }
}

/// A Roadstead need not be listed, so its operator gets a hint.
async fn identify(listing: &Listing<'_>, status: &StatusBoard) {
    let peer = listing.peer;
    let path = "_roadstead/replication/product";
    let source = match listing.ask(|| peer.registry.document(path, 1024)).await {
        Ok(product) if product == PRODUCT => SourceKind::ListedRoadstead,
        Err(_unknown) if listing.is_interrupted() => return,
        _ => SourceKind::Listed,
    };
    let before = status.update(&peer.name, |it| std::mem::replace(&mut it.source, source));
    if source == SourceKind::ListedRoadstead && before != Some(source) {
        tracing::warn!(
            peer = peer.name,
            interval = ?peer.settings.listing_interval(),
            "the peer is a Roadstead without a replication section, so its images arrive only after the next listing; \
             set replication.site there, and pushes arrive within seconds"
        );
    }
}
