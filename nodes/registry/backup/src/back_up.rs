//! Makes a backup.

use std::collections::HashSet;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::SystemTime;

use roadstead_config::Config;
use roadstead_journal::Journal;
use roadstead_repository::mirror_scope;
use roadstead_storage_driver::Driver;
use roadstead_storage_driver::layout::own;
use roadstead_util::{since_epoch, system_clock};

use crate::Step;
use crate::blobs::{self, BlobTransfer, Blobs, CopiedBlobs};
use crate::error::{BackupError, refuse, some_of};
use crate::files::{Files, SmallFile};
use crate::snapshot::{BackupSummary, Snapshot};
use crate::storage::Storage;
use crate::target::Target;
use crate::verification;

/// A deletion or a collection during the copy can leave it incomplete. The next attempt has little to copy, so it is seldom hit.
const ATTEMPTS: usize = 3;

#[derive(derive_more::Debug)]
pub struct Backup<'a> {
    /// Of the registry.
    pub config: &'a Config,
    /// It is only read, and may be in use.
    pub source: &'a Storage,
    /// The caller keeps all other writers out.
    pub target: &'a Storage,
    /// By default as many as the last time, and at first one.
    pub keep: Option<NonZeroU32>,
    #[debug(skip)]
    pub progress: &'a dyn Fn(Step),
}

#[derive(Debug)]
pub struct BackupReport {
    pub backup: BackupSummary,
    pub copied: CopiedBlobs,
    /// The number of backups in the target.
    pub kept: usize,
    /// Linked blobs that the registry has lost since an earlier backup, and that this one has from there.
    pub carried_over: usize,
}

/// A copy that has passed all checks.
struct VerifiedCopy {
    snapshot: Snapshot,
    carried_over: usize,
}

impl Backup<'_> {
    /// May be dropped at any point.
    pub async fn run(&self) -> Result<BackupReport, BackupError> {
        (self.progress)(Step::Listing);
        let mut target = Box::pin(Target::open(self.target, self.source)).await?;
        let keep = self.keep.or_else(|| Some(target.last.as_ref()?.keep));
        let keep = keep.unwrap_or(NonZeroU32::MIN);

        let mut copied = CopiedBlobs::default();
        let mut attempt = 1;
        let copy = loop {
            match Box::pin(self.copy(&mut target, keep, &mut copied)).await {
                Err(BackupError::Damaged(_) | BackupError::Refused(_)) if attempt < ATTEMPTS => {
                    attempt += 1;
                }
                ended => break ended?,
            }
        };

        (self.progress)(Step::Writing);
        let mut backup = copy.snapshot.summary(None);
        backup.number = Some(Box::pin(target.commit(copy.snapshot)).await?);

        (self.progress)(Step::Removing);
        Box::pin(target.remove_unneeded(keep, &Blobs::new())).await?;
        Ok(BackupReport {
            backup,
            copied,
            kept: target.numbers.len(),
            carried_over: copy.carried_over,
        })
    }

    /// Adds the new blobs to the target, and changes none of its tags.
    async fn copy(
        &self,
        target: &mut Target<'_>,
        keep: NonZeroU32,
        copied: &mut CopiedBlobs,
    ) -> Result<VerifiedCopy, BackupError> {
        (self.progress)(Step::Listing);
        let made = system_clock()();
        let mut files = Files::read(self.source).await?;
        add_period(&mut files, made, system_clock()());

        let in_memory = files.in_memory().await;
        Box::pin(self.protect(target.last.as_ref(), &files, &in_memory)).await?;

        // After the links, so that it has the blobs of each.
        let listed = blobs::list(self.source).await?;
        let new = Box::pin(self.copy_blobs(target, &listed, keep)).await?;
        *copied = copied.plus(new.blobs, new.bytes);

        (self.progress)(Step::Verifying);
        verification::check_images(self.config, in_memory, self.target).await?;

        // The verification has seen all blobs of the target, so the backup needs each linked blob among them.
        let linked: HashSet<_> = files.linked_blobs().collect();
        let mut blobs = Blobs::new();
        let mut carried_over = 0;
        for (digest, stored) in &target.blobs {
            let blob = match listed.get(digest) {
                Some(original) if original.size == stored.size => original,
                _ if linked.contains(digest) => {
                    carried_over += 1;
                    stored
                }
                _ => continue,
            };
            blobs.insert(digest.clone(), *blob);
        }

        let snapshot = Snapshot {
            made,
            keep,
            blobs,
            files,
        };
        Ok(VerifiedCopy {
            snapshot,
            carried_over,
        })
    }

    async fn copy_blobs(
        &self,
        target: &mut Target<'_>,
        listed: &Blobs,
        keep: NonZeroU32,
    ) -> Result<CopiedBlobs, BackupError> {
        // The blobs of a failed attempt may be garbage by now.
        Box::pin(target.remove_unneeded(NonZeroU32::MAX, listed)).await?;

        let transfer = || BlobTransfer::new(self.source, self.target, self.progress);
        match Box::pin(transfer().copy_new(listed, &mut target.blobs)).await {
            Err(error) if error.is_full() && target.has_more_than(keep) => {
                tracing::warn!("the target is full: removing the backups before the last {keep}");
                target.blobs = blobs::list(self.target).await?;
                Box::pin(target.remove_unneeded(keep, listed)).await?;
                Box::pin(transfer().copy_new(listed, &mut target.blobs)).await
            }
            copied => copied,
        }
    }

    /// Fails if these files must not replace the last backup, as after a start without the registry's disk.
    async fn protect(
        &self,
        last: Option<&Snapshot>,
        files: &Files,
        in_memory: &Arc<dyn Driver>,
    ) -> Result<(), BackupError> {
        let source = &self.source.location;
        let target = &self.target.location;
        if files.is_unfinished() {
            return refuse(format!(
                "a restore into {source} has not ended; repeat `roadstead backup --restore`"
            ));
        }
        if !files.has_images() {
            return refuse(format!(
                "{source} has no image; check the configuration, and that the registry's disks are mounted"
            ));
        }

        if let Some(last) = last
            && let Some(objection) = self.objection(&last.files, files, &**in_memory).await?
        {
            return refuse(format!(
                "the backup in {target} stays as it is: {source} {objection}. Check the configuration, and that the registry's disks \
                 are mounted. If the registry is right, back it up to a new target"
            ));
        }
        verification::check_history(self.config, in_memory).await
    }

    async fn objection(
        &self,
        last: &Files,
        new: &Files,
        new_in_memory: &dyn Driver,
    ) -> Result<Option<String>, BackupError> {
        // The storage of the CNCF registry has no id. Then only the tags tell.
        if let Some(id) = last.storage_id()
            && new.storage_id().as_ref() != Some(&id)
        {
            return Ok(Some(format!(
                "is another storage, since its file roadstead/store lacks the id {}",
                id.escape_debug()
            )));
        }

        let last = last.in_memory().await;
        let mirrors = mirror_scope(self.config);
        let lost = Box::pin(Journal::tags_lost_between(&*last, new_in_memory, &mirrors)).await;
        let lost = lost.map_err(|error| self.source.unreadable(error))?;

        let tags = some_of(&lost, "tag", "tags");
        Ok((!lost.is_empty())
            .then(|| format!("lacks {tags} whose removal its history does not explain")))
    }
}

/// The history is read after the tags, so it may have pushes of this period that came too late for them.
fn add_period(files: &mut Files, began: SystemTime, ended: SystemTime) {
    let seconds = |time: SystemTime| since_epoch(time).as_secs_f64();
    let mut content = files
        .content(&own::BACKUPS)
        .map_or_default(|it| it.to_vec());
    content.extend(format!("{:.3} {:.3}\n", seconds(began), seconds(ended)).into_bytes());

    let file = SmallFile {
        content: content.into(),
        modified: Some(ended),
    };
    files.0.insert(own::BACKUPS, file);
}
