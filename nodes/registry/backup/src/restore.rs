//! Brings a backup back into an empty storage.

use std::num::NonZeroU32;

use roadstead_config::Config;
use roadstead_storage_driver::layout::own;
use roadstead_util::system_clock;

use crate::Step;
use crate::blobs::{self, BlobTransfer, CopiedBlobs};
use crate::error::{BackupError, refuse};
use crate::files::{FileKind, Files};
use crate::snapshot::{self, BackupSummary, Snapshot};
use crate::storage::Storage;
use crate::target::{discard_leftovers, foreign_images};
use crate::verification;

#[derive(derive_more::Debug)]
pub struct Restore<'a> {
    /// Of the registry.
    pub config: &'a Config,
    /// It is only read.
    pub backups: &'a Storage,
    /// By default the last backup.
    pub number: Option<u64>,
    /// The registry's storage. The caller keeps all other writers out.
    pub destination: &'a Storage,
    #[debug(skip)]
    pub progress: &'a dyn Fn(Step),
}

#[derive(Debug)]
pub struct RestoreReport {
    pub backup: BackupSummary,
    pub copied: CopiedBlobs,
    /// Whether the backup has access tokens, which may have been revoked since.
    pub has_tokens: bool,
    /// Whether the target has a later backup, whose tags the restored storage may lack.
    pub is_superseded: bool,
    /// All that is sound has been restored, also after an error here.
    pub verified: Result<(), BackupError>,
}

impl Restore<'_> {
    /// May be dropped at any point, and then be repeated.
    pub async fn run(&self) -> Result<RestoreReport, BackupError> {
        (self.progress)(Step::Listing);
        let numbers = snapshot::numbers(self.backups).await?;
        let (number, snapshot) = Box::pin(self.choose(&numbers)).await?;
        let files = &snapshot.files;
        if !files.has_images() {
            return refuse(format!(
                "{} has no backup; name the target of `roadstead backup`, and check that its disk is mounted",
                self.backups.location
            ));
        }

        if files.is_unfinished() {
            return refuse(format!(
                "a restore into {} has not ended",
                self.backups.location
            ));
        }

        let mut present = Files::read(self.destination).await?;
        self.refuse_used(&present, files)?;
        present.mark_unfinished(self.destination).await?;
        discard_leftovers(self.destination).await?;

        let mut stored = blobs::list(self.destination).await?;
        let transfer = BlobTransfer::new(self.backups, self.destination, self.progress);
        let copied = Box::pin(transfer.copy_new(&snapshot.blobs, &mut stored)).await?;

        (self.progress)(Step::Writing);
        files.write(self.destination, &present).await?;
        if files.content(&own::STORE_ID).is_none() {
            let removed = self.destination.driver.remove(&own::STORE_ID).await;
            removed.map_err(|error| self.destination.unwritable(error))?;
        }

        (self.progress)(Step::Verifying);
        let in_memory = files.in_memory().await;
        let verifying = async {
            verification::check_history(self.config, &in_memory).await?;
            verification::check_images(self.config, in_memory, self.destination).await
        };

        let tokens = format!("{}/", own::TOKENS);
        Ok(RestoreReport {
            backup: snapshot.summary(number),
            copied,
            has_tokens: files
                .0
                .keys()
                .any(|path| path.as_str().starts_with(&tokens)),
            is_superseded: number.is_some() && number.as_ref() != numbers.last(),
            verified: Box::pin(verifying).await,
        })
    }

    /// The number is `None` for a storage that is restored as it is: another program has copied it, or a registry has taken
    /// pushes in it since the last backup.
    async fn choose(&self, numbers: &[u64]) -> Result<(Option<u64>, Snapshot), BackupError> {
        let backups = self.backups;
        if let Some(number) = self.number {
            if !numbers.contains(&number) {
                return refuse(format!(
                    "{} has no backup {number}; `roadstead backup --list` shows those that it keeps",
                    backups.location
                ));
            }
            return Ok((Some(number), Snapshot::load(backups, number).await?));
        }

        let present = Files::read(backups).await?;
        if let Some(number) = numbers.last() {
            let last = Snapshot::load(backups, *number).await?;
            let foreign = foreign_images(backups, &present, numbers, Some(&last)).await?;
            if foreign.is_empty() {
                return Ok((Some(*number), last));
            }
        }

        let as_it_is = Snapshot {
            made: system_clock()(),
            keep: NonZeroU32::MIN,
            blobs: blobs::list(backups).await?,
            files: present,
        };
        Ok((None, as_it_is))
    }

    /// Refuses a storage with images or a history, unless an interrupted restore of the same backup has written them.
    fn refuse_used(&self, present: &Files, restored: &Files) -> Result<(), BackupError> {
        let is_complete = present.has_images() && !present.is_unfinished();
        let has_others = present.0.iter().any(|(path, file)| {
            !matches!(FileKind::of(path), FileKind::Record | FileKind::StorageId)
                && restored.content(path) != Some(&file.content)
        });
        if !is_complete && !has_others {
            return Ok(());
        }

        refuse(format!(
            "{} has images or a history of tags, and a restore needs an empty storage; move its content aside, or configure a new \
             storage. To get only a deleted image back, use `roadstead restore`",
            self.destination.location
        ))
    }
}
