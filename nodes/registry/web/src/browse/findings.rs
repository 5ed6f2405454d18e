//! The critical findings of the rows of a list. As in the view of an image, the newest report of each scanner counts.

use std::cmp::Reverse;
use std::time::SystemTime;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::RegistryError;
use roadstead_oci::Digest;
use tokio::time::timeout;

use super::attachments::{REPORTS, StoredReport};
use super::image_rows::AttachmentSources;
use super::{READINGS, RepositoryReader, WAIT};
use crate::attachment::{AttachmentKind, attachments};
use crate::manifest::PageManifest;
use crate::views::repository::ImageRow;

/// Files that are remembered of one manifest, from the last.
const FILES: usize = 4;

/// A file that may be a report.
#[derive(Debug, Clone)]
pub(super) struct ReportFile {
    /// Files that call themselves reports come first, and then the newest.
    rank: (AttachmentKind, Reverse<Option<SystemTime>>),
    digest: Digest,
}

impl ReportFile {
    pub(super) fn all_in(digest: &Digest, manifest: &PageManifest) -> Vec<Self> {
        if manifest.is_product() {
            return Vec::new();
        }
        let all = attachments(digest, manifest).into_iter();
        let files = all
            .filter(|it| it.kind >= AttachmentKind::Report)
            .filter_map(|it| {
                let (rank, digest) = ((it.kind, Reverse(it.created)), it.file?.digest);
                Some(Self { rank, digest })
            });
        files.take(FILES).collect()
    }
}

impl RepositoryReader {
    /// Returns whether all reports were read in time.
    pub(super) async fn mark_critical(
        &self,

        rows: &mut [ImageRow],
        sources: &AttachmentSources<'_>,
    ) -> Result<bool, RegistryError> {
        let each: Vec<_> = rows
            .iter_mut()
            .map(|row| self.mark_row(row, sources))
            .collect();
        let marking = stream::iter(each).buffer_unordered(READINGS / 2);
        let Ok(marked) = timeout(WAIT, marking.try_collect::<Vec<bool>>()).await else {
            return Ok(false);
        };
        Ok(!marked?.contains(&false))
    }

    /// Takes the highest count: scanners and platforms mostly have the same findings.
    async fn mark_row(
        &self,

        row: &mut ImageRow,
        sources: &AttachmentSources<'_>,
    ) -> Result<bool, RegistryError> {
        let (summary, mut files) = (self.summary(&row.digest).await?, Vec::new());
        let subjects: Vec<&Digest> = summary.parts.iter().chain([&row.digest]).collect();
        for (part, subject) in subjects.into_iter().enumerate() {
            let mut manifests = sources.referrers_of(subject);
            if let Some(tags) = sources.tags {
                manifests.extend(tags.attached_to(subject).map(|(_, digest)| digest.clone()));
            }
            for manifest in manifests {
                for file in &self.summary(&manifest).await?.reports {
                    files.push((file.clone(), part, self.link(&manifest)));
                }
                files.sort_by_key(|(file, ..)| file.rank);
                files.truncate(REPORTS);
            }
        }
        if files.is_empty() {
            return Ok(true);
        }
        // The index of referrers keeps deleted ones.
        let links: Vec<_> = files.iter().map(|(.., link)| link.clone()).collect();
        let mut exist = self.store().which_exist(&links).await?.into_iter();
        files.retain(|_| exist.next() == Some(true));
        let mut scans = Vec::new();
        for (file, part, _) in files {
            let Some(stored) = self.report(&file.digest).await else {
                return Ok(false);
            };
            if let StoredReport::Counted(it) = &*stored {
                let rank = (it.evidence(), Reverse(it.scanned.or(file.rank.1.0)));
                scans.push(((part, it.scanner.clone()), rank, Reverse(it.critical())));
            }
        }
        scans.sort();
        scans.dedup_by(|later, first| later.0 == first.0);
        row.attached.critical = scans.iter().map(|(.., count)| count.0).max().unwrap_or(0);
        Ok(true)
    }
}
