//! The critical findings of the rows of a list. As in the view of an image, the newest report of each scanner counts.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::Hash;
use std::time::SystemTime;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::RegistryError;
use roadstead_oci::Digest;
use tokio::time::timeout;

use super::attachments::StoredReport;
use super::image_rows::{AttachmentSources, REFERRERS};
use super::{READINGS, RepositoryReader, WAIT};
use crate::attachment::{AttachmentKind, attachments};
use crate::manifest::PageManifest;
use crate::views::repository::ImageRow;

/// The newest files of one platform and one type that are searched for findings. Only its content names a report's scanner,
/// so frequent reports of one scanner must leave room for a weekly one of another.
pub(super) const REPORTS: usize = 50;

/// A file that may be a report.
#[derive(Debug, Clone)]
pub(super) struct ReportFile {
    series: String,
    created: Option<SystemTime>,
    digest: Digest,
}

impl ReportFile {
    pub(super) fn all_in(digest: &Digest, manifest: &PageManifest) -> Vec<Self> {
        if manifest.is_product() {
            return Vec::new();
        }

        let all = attachments(digest, manifest).into_iter();
        let files = all.filter(|it| it.kind >= AttachmentKind::Report);
        let files = files.filter_map(|it| {
            Some(Self {
                series: it.series,
                created: it.created,
                digest: it.file?.digest,
            })
        });
        files.collect()
    }
}

/// Keeps the newest [`REPORTS`] files of each series, ordered so that the newest of every series comes first. `describe`
/// gives a file's series and time. Returns the number of the others.
pub(super) fn choose_reports<T, S: Hash + Eq>(
    files: &mut Vec<T>,
    describe: impl Fn(&T) -> (S, Option<SystemTime>),
) -> usize {
    let all = files.len();
    files.sort_by_cached_key(|file| Reverse(describe(file).1));

    let mut counts = HashMap::<S, usize>::new();
    let mut ranked = Vec::new();
    for file in files.drain(..) {
        let rank = counts.entry(describe(&file).0).or_default();
        *rank += 1;
        if *rank <= REPORTS {
            ranked.push((*rank, file));
        }
    }

    ranked.sort_by_key(|(rank, _)| *rank);
    files.extend(ranked.into_iter().map(|(_, file)| file));
    all - files.len()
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
            row.has_partial_marks |= manifests.len() == REFERRERS;
            if let Some(tags) = sources.tags {
                manifests.extend(tags.attached_to(subject).map(|(_, digest)| digest.clone()));
            }
            for manifest in manifests {
                for file in &self.summary(&manifest).await?.reports {
                    files.push((file.clone(), part, self.link(&manifest)));
                }
            }
        }
        if files.is_empty() {
            return Ok(true);
        }

        let unread = choose_reports(&mut files, |(file, part, _)| {
            ((*part, file.series.clone()), file.created)
        });
        row.has_partial_marks |= unread > 0;

        // The index of referrers keeps deleted ones.
        let links: Vec<_> = files.iter().map(|(.., link)| link.clone()).collect();
        let mut exist = self.store().which_exist(&links).await?.into_iter();
        files.retain(|_| exist.next() == Some(true));

        // The mark follows each report, since the page may not wait for the last one.
        let mut deciding = HashMap::new();
        for (file, part, _) in files {
            let Some(stored) = self.report(&file.digest).await else {
                return Ok(false);
            };
            let StoredReport::Counted(report) = &*stored else {
                continue;
            };

            let newness = Reverse(report.scanned.or(file.created));
            let rank = (report.evidence(), newness, Reverse(report.critical()));
            let best = deciding
                .entry((part, report.scanner.clone()))
                .or_insert(rank);
            *best = rank.min(*best);

            let counts = deciding.values().map(|(.., Reverse(count))| *count);
            row.attached.critical = counts.max().unwrap_or(0);
        }
        Ok(true)
    }
}
