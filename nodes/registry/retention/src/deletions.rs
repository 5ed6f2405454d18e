//! The times at which a repository's images were deleted, without I/O. The undo of their attachments counts from then.

use std::collections::HashMap;
use std::time::SystemTime;

use roadstead_images::UntaggedImage;
use roadstead_journal::JournalEntry;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Digest;

/// The last deletion of each manifest that was not pushed again.
#[derive(Debug, Default)]
pub(crate) struct Deletions(HashMap<Digest, Timestamp>);

impl Deletions {
    pub(crate) fn find(entries: &[JournalEntry]) -> Self {
        let mut deletions = HashMap::<Digest, Timestamp>::new();
        for entry in entries {
            if entry.tag().is_none()
                && entry.new.is_none()
                && entry.time().is_some()
                && let Some(digest) = entry.former()
            {
                let last = deletions.entry(digest.clone()).or_default();
                *last = entry.at.max(*last);
            }
        }

        for entry in entries {
            if let Some(digest) = &entry.new
                && deletions
                    .get(digest)
                    .is_some_and(|deleted| *deleted <= entry.at)
            {
                deletions.remove(digest);
            }
        }
        Self(deletions)
    }

    /// `None` for an attachment that was pushed after the deletion, since its image may be on its way again.
    pub(crate) fn of_subject(
        &self,
        subject: &Digest,
        attached: Option<SystemTime>,
    ) -> Option<Timestamp> {
        let deleted = *self.0.get(subject)?;
        (Timestamp::from(attached?) <= deleted).then_some(deleted)
    }

    /// The time at which a referrer lost its last subject.
    pub(crate) fn of_all_subjects(&self, referrer: &UntaggedImage) -> Option<Timestamp> {
        let mut last = None;
        for subject in &referrer.subjects {
            let deleted = self.of_subject(subject, referrer.pushed)?;
            last = last.max(Some(deleted));
        }
        last
    }
}
