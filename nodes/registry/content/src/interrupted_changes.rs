//! Completes the changes that a crash or an error has interrupted.
//!
//! An intent is *doubtful* if its write has failed, or its process is gone. The links and the history tell which of its changes have
//! happened. Those are reported like any other, and the rest are dropped once no write of them can arrive.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use roadstead_images::RegistryError;
use roadstead_journal::{ChangeRecord, History, Intent, LinkChange, Verdict};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference};
use roadstead_storage_driver::layout;
use roadstead_util::{Worker, scaled};
use tokio::time::{Instant, sleep, timeout};

use crate::backend::Backend;
use crate::backend::links::link_digest;
use crate::changes::report::Report;
use crate::changes::{ContentChange, Origin};
use crate::manifests::Manifests;
use crate::tags::Tags;

/// A bucket may carry out a write for 30 s, and the lease of a lost node is found to have ended some seconds later.
const LATE_WRITE: Duration = Duration::from_secs(40);

/// The pause between two looks at the doubtful changes. A further one shortens it, but a failing store must not get a look for each.
const SETTLE_PAUSE: Duration = Duration::from_secs(4);
const LEAST_PAUSE: Duration = Duration::from_secs(1);

/// A file of this age is abandoned, whatever its epoch: no change takes as long. It also is the interval of routine searches.
const ABANDONED_AFTER: Duration = Duration::from_hours(1);

#[derive(Debug, Default)]
pub(crate) struct CompletionState {
    last_search: tokio::sync::Mutex<Option<Search>>,
    /// Held while intents are settled, so that a second caller does not miss those that the first has taken.
    settling: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct Search {
    /// Those of the nodes that had a lease at the last look.
    epochs: BTreeSet<u64>,
    next: Instant,
}

/// The digests in the links of an intent's changes, in their order.
type Links = Vec<Option<Digest>>;

#[derive(Debug, Clone, Copy)]
pub struct InterruptedChanges<'a> {
    pub(crate) backend: &'a Backend,
    pub(crate) tags: &'a Tags,
    pub(crate) manifests: &'a Manifests,
    pub(crate) state: &'a CompletionState,
}

impl InterruptedChanges<'_> {
    /// Adopts the intents of processes that are gone, if a lease has ended since the last search, or a routine one is due.
    /// Only for the leader: several nodes would send the same webhooks.
    pub async fn search(self) -> Result<(), RegistryError> {
        let backend = self.backend;
        let mut last = self.state.last_search.lock().await;

        let epochs = self.live_epochs().await?;
        let has_lost_node = last
            .as_ref()
            .is_none_or(|last| !last.epochs.is_subset(&epochs));
        if let Some(last) = last
            .as_mut()
            .filter(|last| !has_lost_node && Instant::now() < last.next)
        {
            last.epochs = epochs;
            return Ok(());
        }

        let mut files = backend.journal.other_intents().await?;
        if !files.is_empty() {
            // Read after the listing, so that a node that has just joined counts as alive.
            let mut others = self.live_epochs().await?;
            if let Some(own) = backend.lease.epoch() {
                others.remove(&backend.collection.store_epoch(own));
            }

            let abandoned = backend.journal.now().minus(ABANDONED_AFTER);
            files.retain(|file| !others.contains(&file.epoch) || file.written < abandoned);
            backend.journal.adopt(files).await?;
        }

        // The last intent of a lost node may still be on its way.
        let is_early = has_lost_node && !backend.lease.is_single_registry();
        let pause = if is_early {
            scaled(LATE_WRITE)
        } else {
            ABANDONED_AFTER
        };
        *last = Some(Search {
            epochs,
            next: Instant::now() + pause,
        });
        Ok(())
    }

    /// Makes the next search list the intents, as after a change of the leader.
    pub fn forget_search(self) {
        if let Ok(mut last) = self.state.last_search.try_lock() {
            *last = None;
        }
    }

    /// Searches, and reports the changes that have happened. For callers that would otherwise misread their links. After a failure,
    /// the jobs try again, and report it.
    pub async fn complete(self) {
        if self.backend.storage.writes().are_tried() && self.search().await.is_ok() {
            let _or_by_the_worker = self.settle().await;
        }
    }

    /// Settles the doubtful intents of this process, whenever it has some. Never returns.
    pub async fn keep_settling(self) {
        let backend = self.backend;
        let failure = "could not complete an interrupted change of a tag, and keeps trying";
        let worker = Worker::new("history", failure);

        loop {
            if backend.journal.has_doubtful() {
                // Status names a storage that takes no writes.
                if backend.storage.writes().are_tried() {
                    let _logged = worker.attempt(Box::pin(self.settle())).await;
                } else {
                    worker.succeeded();
                }

                sleep(LEAST_PAUSE).await;
                let _or_elapsed = timeout(scaled(SETTLE_PAUSE), backend.journal.doubted()).await;
            } else {
                worker.succeeded();
                backend.journal.doubted().await;
            }
        }
    }

    async fn live_epochs(self) -> Result<BTreeSet<u64>, RegistryError> {
        let backend = self.backend;
        if backend.lease.is_single_registry() {
            return Ok(BTreeSet::new());
        }

        let nodes = backend.metadata.cluster_view().await?.nodes;
        let epochs = nodes
            .values()
            .map(|node| backend.collection.store_epoch(node.epoch));
        Ok(epochs.collect())
    }

    /// Looks at each doubtful intent once. A failure in one repository delays no other.
    async fn settle(self) -> Result<(), RegistryError> {
        let _settling = self.state.settling.lock().await;

        let mut repositories = BTreeMap::<Name, Vec<Intent>>::new();
        for intent in self.backend.journal.take_doubtful() {
            let name = intent.context.repository.clone();
            repositories.entry(name).or_default().push(intent);
        }

        let mut result = Ok(());
        for (name, intents) in repositories {
            result = result.and(Box::pin(self.settle_repository(&name, intents)).await);
        }
        result
    }

    async fn settle_repository(
        self,
        name: &Name,
        intents: Vec<Intent>,
    ) -> Result<(), RegistryError> {
        let journal = &self.backend.journal;
        let began = Instant::now();
        let read = journal.now();

        // Links, intents, entries: the writer of a link is in one of the latter two.
        let mut links = Vec::new();
        for intent in &intents {
            links.push(self.read_links(name, intent.changes()).await?);
        }
        let mut unfinished = journal.unfinished().await?;
        unfinished.retain(|record| record.context.repository == *name);
        let mut history = journal.read(name, None).await?;

        let mut result = Ok(());
        for (intent, links) in intents.into_iter().zip(links) {
            let left_for = intent.left_for().saturating_sub(began.elapsed());
            let verdicts = judge(&history, &unfinished, &intent, &links, read, left_for);
            let has_news = verdicts
                .iter()
                .any(|verdict| matches!(verdict, Verdict::Happened { .. }));

            let is_final = left_for >= scaled(LATE_WRITE);
            result = result.and(self.conclude(intent, &links, verdicts, is_final).await);
            if has_news {
                history = journal.read(name, None).await?;
            }
        }
        result
    }

    async fn read_links(self, name: &Name, changes: &[LinkChange]) -> Result<Links, RegistryError> {
        let paths: Vec<_> = changes
            .iter()
            .map(|change| match &change.reference {
                Reference::Tag(tag) => layout::tag_current(name, tag),
                Reference::Digest(digest) => layout::revision_link(name, digest),
            })
            .collect();

        let store = &self.backend.store;
        let contents = store.get_each(&paths, layout::LINK_LIMIT).await?;
        let links = paths.iter().zip(contents);
        links
            .map(|(path, content)| link_digest(path, content))
            .collect()
    }

    /// Reports the changes that have happened, and keeps those that are still in doubt.
    async fn conclude(
        self,
        mut intent: Intent,
        links: &Links,
        verdicts: Vec<Verdict>,
        is_final: bool,
    ) -> Result<(), RegistryError> {
        let mut happened = BTreeMap::<Timestamp, Vec<LinkChange>>::new();
        let mut doubt = Vec::new();
        let mut deleted = None;
        for ((change, link), verdict) in intent.changes().iter().zip(links).zip(verdicts) {
            if change.tag().is_none() && change.new.is_none() && link.is_none() {
                deleted = Some(change.clone());
            }

            let change = LinkChange {
                is_confirmed: true,
                ..change.clone()
            };
            match verdict {
                Verdict::Happened { at, old } => {
                    happened
                        .entry(at)
                        .or_default()
                        .push(LinkChange { old, ..change });
                }
                Verdict::Reported => {}
                Verdict::Unseen if is_final => {
                    tracing::debug!(target: "recovery", "dropped an intent that has changed nothing");
                }
                Verdict::Unseen | Verdict::Awaited => doubt.push(change),
            }
        }

        for (at, changes) in happened {
            self.report(&mut intent, &changes, at).await?;
        }

        // The deletion of a manifest ends by removing the tags that were pushed meanwhile.
        let mut finished = Ok(());
        if let Some(change) = deleted {
            finished = self.finish_deletion(&intent, &change).await;
            if finished.is_err()
                && doubt
                    .iter()
                    .all(|other| other.reference != change.reference)
            {
                doubt.push(change);
            }
        }

        self.backend.journal.close(intent, doubt).await;
        finished
    }

    async fn report(
        self,
        intent: &mut Intent,
        changes: &[LinkChange],
        at: Timestamp,
    ) -> Result<(), RegistryError> {
        let Self {
            backend,
            tags,
            manifests,
            ..
        } = self;
        intent.date_undo(changes).await?;

        let pushed = changes.iter().find_map(|change| change.new.as_ref());
        let manifest = match pushed {
            Some(digest) => manifests.reader.peek(digest).await?,
            None => None,
        };
        let manifest = manifest.map_or_default(|content| content.bytes);

        let context = intent.context.clone();
        let name = &context.repository;
        tracing::debug!(target: "recovery", "completing an interrupted change");
        tracing::info!(repository = %name, changes = changes.len(), "reporting a change that a failure had interrupted");

        tags.invalidate(name, None, changes, false).await;
        backend
            .listeners
            .notify(ContentChange::Tags(&context, changes))
            .await;
        let report = Report {
            context: &context,
            manifest: &manifest,
            happened_at: Some(at),
        };
        tags.report(report, intent, changes, at).await;
        Ok(())
    }

    async fn finish_deletion(
        self,
        intent: &Intent,
        change: &LinkChange,
    ) -> Result<(), RegistryError> {
        let context = &intent.context;
        let Some(digest) = change.lost() else {
            return Ok(());
        };

        let origin = Origin {
            actor: Box::new(context.actor.clone()),
            reporting: context.reporting,
            ..Origin::of(context.cause)
        };
        let manifests = self.manifests;
        Box::pin(manifests.remove_dangling_tags(&context.repository, digest, &origin)).await
    }
}

/// The verdict on each change of an intent.
fn judge(
    history: &History,
    unfinished: &[ChangeRecord],
    intent: &Intent,
    links: &Links,
    read: Timestamp,
    left_for: Duration,
) -> Vec<Verdict> {
    let context = &intent.context;

    // A tag that clients change all the time always has a rival, so the wait for them ends.
    let waits = left_for < 2 * scaled(LATE_WRITE);
    let later = unfinished
        .iter()
        .filter(|record| waits && record.context.order() > context.order());

    let mut rivals = HashMap::<&Reference, Vec<&LinkChange>>::new();
    for record in later {
        for change in &record.changes {
            if !history.has_entry(&record.context, change) {
                rivals.entry(&change.reference).or_default().push(change);
            }
        }
    }

    let changes = intent.changes().iter().zip(links);
    let verdicts = changes.map(|(change, link)| {
        let rivals = rivals.get(&change.reference).map_or_default(Vec::as_slice);
        history.judge(context, change, link.as_ref(), read, rivals)
    });
    verdicts.collect()
}
