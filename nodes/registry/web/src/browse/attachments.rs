//! The files that are attached to an image: by a subject, by cosign's tags, or in the index of a build.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::{Content, RegistryError};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{Optional as _, layout};
use roadstead_util::Freshness;
use tokio::time::{Instant, timeout_at};

use super::findings::{REPORTS, choose_reports};
use super::image_rows::{AT_ONCE, AttachmentSources, REFERRERS};
use super::{RepositoryReader, WAIT};
use crate::attachment::{Attachment, AttachmentKind, FILES, attachments, deciding_reports};
use crate::format::{count, number};
use crate::manifest::{ArtifactKind, PageManifest};
use crate::report::{Report, ReportReader};

/// Files of each kind and platform that a page lists, and files that are sorted for that.
const LISTED: usize = 50;
const SORTED: usize = 4000;

/// Bytes of a report. Those of images with thousands of findings have some tens of megabytes.
const REPORT_BYTES: u64 = 256 << 20;

/// Bytes after which requests on the same thread get their turn.
const STEP: usize = 64 << 10;

/// A manifest, and the platform that it is or belongs to. `None` stands for the whole image of the view.
pub(super) type Part = (Digest, Option<String>);

#[derive(Debug, Default)]
pub(super) struct FoundAttachments {
    /// By kind, and then from the newest.
    pub(super) files: Vec<Attachment>,
    pub(super) unlisted: usize,
    /// A later visit may find more.
    pub(super) is_incomplete: bool,
    /// A sentence about each limit that the search has reached.
    pub(super) limits: BTreeSet<String>,
}

impl FoundAttachments {
    /// Sorts the files, and keeps the newest of each kind, and each report whose findings count.
    fn shorten(&mut self) {
        self.files.sort_by_key(|it| (it.kind, Reverse(it.created)));
        let deciding: HashSet<usize> = deciding_reports(&self.files).into_iter().collect();

        let all = self.files.len();
        let mut listed = HashMap::<(AttachmentKind, Option<String>), usize>::new();
        let mut positions = 0..;
        self.files.retain(|file| {
            let of_kind = listed.entry((file.kind, file.part.clone())).or_default();
            *of_kind += 1;
            positions.next().is_some_and(|at| deciding.contains(&at)) || *of_kind <= LISTED
        });
        self.unlisted += all - self.files.len();
    }
}

impl RepositoryReader {
    /// Finds the files attached to `subjects`, and adds those in the manifests `candidates`. With `is_large`, the list of tags may be old.
    pub(super) async fn attachments(
        &self,

        subjects: &[Part],
        mut candidates: Vec<Part>,
        (sources, is_large): (&AttachmentSources<'_>, bool),
    ) -> Result<FoundAttachments, RegistryError> {
        let mut limits = BTreeSet::new();
        for (subject, part) in subjects {
            let candidate = |digest| (digest, part.clone());
            let tagged = self.attached_tags(subject, sources, is_large).await?;
            candidates.extend(tagged.into_iter().map(candidate));

            let referrers = sources.referrers_of(subject);
            if referrers.len() == REFERRERS {
                let most = number(REFERRERS);
                limits.insert(format!(
                    "Only {most} attachments of a platform are read, which need not be the newest."
                ));
            }
            candidates.extend(referrers.into_iter().map(candidate));
            if is_large || !sources.is_complete {
                let pushed = self.content.referrers.pushed(&self.name, subject).await?;
                candidates.extend(pushed.into_iter().take(REFERRERS).map(candidate));
            }
        }
        let mut found = FoundAttachments {
            is_incomplete: sources.referrers.is_none() || (!is_large && !sources.is_complete),
            limits,
            ..FoundAttachments::default()
        };
        let mut seen = HashSet::new();
        // The second round is for the lists of referrers that clients keep under a tag.
        for _ in 0..2 {
            candidates.retain(|it| seen.insert(it.0.clone()));
            candidates = self.read_attachments(candidates, &mut found).await?;
        }
        self.count_findings(&mut found).await;
        found.shorten();
        Ok(found)
    }

    /// The manifests under the tags that name the subject.
    async fn attached_tags(
        &self,

        subject: &Digest,
        sources: &AttachmentSources<'_>,
        is_large: bool,
    ) -> Result<Vec<Digest>, RegistryError> {
        let listed = sources.tags.iter().flat_map(|it| it.attached_to(subject));
        let (mut tags, digests): (Vec<_>, Vec<_>) =
            listed.map(|(tag, it)| (tag.clone(), it.clone())).unzip();
        if !is_large {
            return Ok(digests);
        }
        let start = Tag::of_referrers(subject);
        let usual = ["", ".sig", ".att", ".sbom"].into_iter();
        let usual = usual.filter_map(|ending| format!("{start}{ending}").parse().ok());
        tags.splice(..0, usual);
        let tagged = self.resolve(tags).await?;
        let mut found: Vec<Digest> = tagged.into_iter().map(|it| it.1).collect();
        let own = self.times.images_among(&self.name, &found).await?;
        found.retain(|it| it != subject && !own.contains(it));
        Ok(found)
    }

    /// Adds the files of these manifests. Returns the manifests that lists of referrers among them name.
    async fn read_attachments(
        &self,

        candidates: Vec<Part>,
        found: &mut FoundAttachments,
    ) -> Result<Vec<Part>, RegistryError> {
        let reads = candidates.into_iter().map(|candidate| async move {
            let manifest = self.page_manifest(&candidate.0).await?;
            Ok::<_, RegistryError>(
                manifest.map(|it| (files_of(&candidate, &it), it.layers.len() > FILES)),
            )
        });
        let reads: Vec<_> = reads.collect();
        let (mut reads, mut listed) = (stream::iter(reads).buffered(AT_ONCE), Vec::new());
        let deadline = Instant::now() + 2 * WAIT;
        loop {
            let Ok(next) = timeout_at(deadline, reads.try_next()).await else {
                found.is_incomplete = true;
                return Ok(listed);
            };
            let Some(read) = next? else { return Ok(listed) };
            let ((files, more), has_more_files) = read.unwrap_or_default();
            if has_more_files {
                let limit = format!("Only the last {FILES} files of an attachment are read.");
                found.limits.insert(limit);
            }
            listed.extend(
                more.into_iter()
                    .take(REFERRERS.saturating_sub(listed.len())),
            );
            if found.files.len() < SORTED {
                found.files.extend(files);
            } else {
                found.unlisted += files.len();
                let limit = format!(
                    "Only {} attached files are read, which need not be the newest.",
                    number(SORTED)
                );
                found.limits.insert(limit);
            }
        }
    }

    /// A report may be attached under any type, so files of unknown kinds are tried as well.
    async fn count_findings(&self, found: &mut FoundAttachments) {
        let deadline = Instant::now() + WAIT;
        let files = found.files.iter_mut();
        let mut files: Vec<_> = files
            .filter(|it| it.kind >= AttachmentKind::Report)
            .collect();
        let unread = choose_reports(&mut files, |it| {
            ((it.part.clone(), it.series.clone()), it.created)
        });
        if unread > 0 {
            let unread = count(unread, "older file");
            found.limits.insert(format!(
                "The findings come from the newest {REPORTS} files of each platform and type. Not searched: {unread}."
            ));
        }

        for attachment in files {
            let Some(file) = &attachment.file else {
                continue;
            };
            match timeout_at(deadline, self.report(&file.digest)).await {
                Ok(Some(stored)) => {
                    if let StoredReport::Counted(report) = &*stored {
                        attachment.kind = AttachmentKind::Report;
                        attachment.report = Some(report.clone());
                    }
                }
                Ok(None) | Err(_) => found.is_incomplete = true,
            }
        }
    }

    /// `None` while it is being read.
    pub(super) async fn report(&self, file: &Digest) -> Option<Arc<StoredReport>> {
        let key = (self.name.clone(), file.clone());
        let read = Box::pin(read_report(Arc::clone(&self.content), key.clone()));
        let reading = self.browser.reports.get(key.clone(), Freshness::Any, read);
        let stored = reading.await.0?;
        // A mirror may fetch it later.
        if matches!(*stored, StoredReport::Absent) {
            self.browser.reports.forget(&key);
        }
        Some(stored)
    }
}

#[derive(Debug)]
pub(super) enum StoredReport {
    Counted(Report),
    /// Another document, or a report that is broken or too long.
    Unreadable,
    Absent,
}

fn files_of(candidate: &Part, manifest: &PageManifest) -> (Vec<Attachment>, Vec<Part>) {
    let part = || candidate.1.clone();
    if manifest.kind == ArtifactKind::Index && manifest.subject.is_none() {
        let listed = manifest.images.iter().take(REFERRERS);
        let listed = listed.map(|it| (it.digest.clone(), part()));
        return (Vec::new(), listed.collect());
    }
    let files = attachments(&candidate.0, manifest).into_iter();
    (
        files.map(|it| Attachment { part: part(), ..it }).collect(),
        Vec::new(),
    )
}

async fn read_report(
    content: Arc<Content>,
    (name, digest): (Name, Digest),
) -> Result<StoredReport, RegistryError> {
    let Some(stored) = content.backend.linked_blob(&name, &digest).await? else {
        return Ok(StoredReport::Absent);
    };
    let data = layout::blob_data(&stored);
    let Some(opened) = content.backend.store.open(&data).await.optional()? else {
        return Ok(StoredReport::Absent);
    };
    if opened.size > REPORT_BYTES {
        return Ok(StoredReport::Unreadable);
    }
    let (mut pieces, mut reader) = (opened.object.read(0..opened.size), ReportReader::default());
    while let Some(piece) = pieces.try_next().await? {
        for step in piece.chunks(STEP) {
            if reader.read(step).is_none() {
                return Ok(StoredReport::Unreadable);
            }
            tokio::task::yield_now().await;
        }
    }
    Ok(reader
        .finish()
        .map_or(StoredReport::Unreadable, StoredReport::Counted))
}
