//! Finds the tags that the journal has and the storage lacks, as after a partial copy.

mod backup;
pub(crate) mod search;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use roadstead_machine::Timestamp;
use roadstead_oci::{Name, Reference};
use roadstead_repository::walk::{self, side_by_side};
use roadstead_repository::{CollectError, MirrorScope, RecordedTag, list_tags};
use roadstead_storage_driver::layout::{self, own};
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_verify::{DamageKind, Finding, Ownership, VerifyReport};

use crate::batches::{PendingAction, PendingChange, PendingEdit};
use crate::change::{Cause, LinkChange};
use crate::entry::JournalEntry;
use crate::listing::JournalListing;
use crate::{Journal, now};

/// A deletion that began after the journal was read saves its entry within this time.
const RECHECK_AFTER: Duration = Duration::from_secs(2);

/// The record has a line for each backup that was restored.
const BACKUPS_LIMIT: usize = 1 << 20;

impl JournalListing {
    /// The repositories in the store, and those that only have a journal.
    pub async fn all_names(&self, store: &dyn Driver) -> Result<BTreeSet<Name>, CollectError> {
        let paths = walk::repositories(store).await?;
        let mut names = paths
            .iter()
            .filter_map(|path| walk::repository_name(path).parse().ok())
            .collect();
        let mut others = self.other_names(store, &names, None).await?;
        names.append(&mut others);
        Ok(names)
    }

    /// The tags that are gone, although neither an entry nor a note says so.
    pub async fn missing_tags(
        &self,
        store: &dyn Driver,
        name: &Name,
    ) -> Result<Vec<RecordedTag>, CollectError> {
        let mut tags = self.history(store, name).await?.recorded_tags();
        if !tags.is_empty() {
            let listed: HashSet<_> = list_tags(store, name, None, usize::MAX)
                .await?
                .into_iter()
                .collect();
            tags.retain(|recorded| !listed.contains(&recorded.tag));
        }
        if tags.is_empty() {
            return Ok(tags);
        }

        // A link without a digest is another kind of damage.
        let links: Vec<_> = tags
            .iter()
            .map(|recorded| layout::tag_current(name, &recorded.tag))
            .collect();
        let mut exist = store.which_exist(&links).await?.into_iter();
        tags.retain(|_| exist.next() == Some(false));

        let notes = self.notes(store, name).await?;
        Ok(RecordedTag::without_announced(&tags, &notes))
    }
}

impl Journal {
    /// Adds the missing tags to the result of a verification.
    pub async fn verify(store: &Arc<dyn Driver>, mirrors: &MirrorScope, report: &mut VerifyReport) {
        match Box::pin(findings(&**store, mirrors)).await {
            Ok(findings) => report.findings.extend(findings),
            Err(error) => report
                .unchecked
                .push(format!("the history of tags: {error}")),
        }
    }

    /// Records that these tags are gone for good. Each entry follows its tag's last one at once, so that it hides no later push.
    pub async fn accept_missing(
        &self,
        name: &Name,
        tags: &[RecordedTag],
    ) -> Result<(), StoreError> {
        for tags in tags.chunks(Self::PAGE) {
            let entries = tags.iter().map(|lost| {
                let change = LinkChange::new(
                    Reference::Tag(lost.tag.clone()),
                    Some(lost.digest.clone()),
                    None,
                );
                let at = lost.at.plus(Duration::from_millis(1));
                JournalEntry::new(Cause::Outside, change, at, at)
            });
            let edit = PendingEdit {
                repository: name.clone(),
                keys: Vec::new(),
                action: PendingAction::Removed,
                at: now(),
                entries: entries.collect(),
                parts: BTreeMap::new(),
            };
            Self::save(&*self.store, &[PendingChange::Change(edit)]).await?;
        }
        Ok(())
    }
}

async fn findings(store: &dyn Driver, mirrors: &MirrorScope) -> Result<Vec<Finding>, CollectError> {
    let mut missing = missing_in_all(store, mirrors).await?;
    if !missing.is_empty() {
        tokio::time::sleep(RECHECK_AFTER).await;
        missing = &missing & &missing_in_all(store, mirrors).await?;
    }

    let missing = Vec::from_iter(missing);
    let images = missing
        .chunk_by(|(name, one), (next_name, next)| name == next_name && one.digest == next.digest);
    let findings = images.map(|tags| Finding {
        kind: DamageKind::MissingTag,
        repository: Some(tags[0].0.to_string()),
        digest: Some(tags[0].1.digest.clone()),
        images: tags
            .iter()
            .map(|(name, lost)| format!("{name}:{}", lost.tag))
            .collect(),
        ownership: Ownership::Known,
        repair: None,
    });
    Ok(findings.collect())
}

pub async fn missing_in_all(
    store: &dyn Driver,
    mirrors: &MirrorScope,
) -> Result<BTreeSet<(Name, RecordedTag)>, CollectError> {
    let listing = JournalListing::read(store, None).await?;
    let names = listing.all_names(store).await?;
    missing_in(store, &listing, names, mirrors).await
}

async fn missing_in(
    store: &dyn Driver,
    listing: &JournalListing,
    mut names: BTreeSet<Name>,
    mirrors: &MirrorScope,
) -> Result<BTreeSet<(Name, RecordedTag)>, CollectError> {
    let backups = backup_periods(store).await?;

    names.retain(|name| !mirrors.contains(name));
    let mut checks = side_by_side(names.into_iter().map(|name| async move {
        let tags = listing.missing_tags(store, &name).await?;
        Ok::<_, CollectError>((name, tags))
    }));

    let mut missing = BTreeSet::new();
    while let Some((name, mut tags)) = checks.try_next().await? {
        tags.retain(|lost| !backups.iter().any(|period| period.contains(&lost.at)));
        missing.extend(tags.into_iter().map(|lost| (name.clone(), lost)));
    }
    Ok(missing)
}

/// A backup copies the journal after the tags, so it has the entries of pushes that came too late for it. Each line of its record has
/// the beginning and the end of a backup, in seconds since 1970.
async fn backup_periods(store: &dyn Driver) -> Result<Vec<RangeInclusive<Timestamp>>, StoreError> {
    let content = store
        .get_lenient(&own::BACKUPS, BACKUPS_LIMIT)
        .await?
        .unwrap_or_default();
    // Some versions of `date` print `%N` or `N` in place of the fraction.
    let time = |text: &str| {
        let seconds = text.trim().trim_end_matches(['%', 'N']).parse().ok()?;
        Some(Timestamp(0).plus(Duration::try_from_secs_f64(seconds).ok()?))
    };

    let text = String::from_utf8_lossy(&content);
    let periods = text.lines().filter_map(|line| {
        let (began, ended) = line.split_once(' ')?;
        Some(time(began)?..=time(ended)?.plus(Duration::from_secs(1)))
    });
    Ok(periods.collect())
}
