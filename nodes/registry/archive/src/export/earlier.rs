//! The blobs that `--since` leaves out of an export.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use roadstead_content::Content;
use roadstead_oci::{Digest, Name};

use crate::error::{ArchiveError, refusal};
use crate::image::{ManifestSource, PartKind, parts_of};
use crate::import::names::EntryName;
use crate::layout::{Layout, LayoutSource};

/// The images of earlier exports.
pub(super) struct Earlier<'a> {
    content: &'a Content,
    /// By repository. Other tools name none: their images count for each.
    images: HashMap<Option<Name>, Vec<(&'a Layout, &'a Digest)>>,
}

impl<'a> Earlier<'a> {
    pub(super) fn new(content: &'a Content, layouts: &'a [Layout]) -> Self {
        let mut images: HashMap<_, Vec<_>> = HashMap::new();
        for layout in layouts {
            for entry in &layout.entries {
                let names = entry.annotations.as_ref();
                let name = names.and_then(|it| EntryName::of(it, false).ok()?.repository);
                images
                    .entry(name)
                    .or_default()
                    .push((layout, &entry.digest));
            }
        }
        Self { content, images }
    }

    /// Their blobs in one repository, including those that they left out themselves: an import takes an omitted blob from
    /// no other. An image that cannot be read adds none, so its blobs are exported again.
    pub(super) async fn blobs(&self, name: &Name) -> Result<HashSet<Digest>, ArchiveError> {
        let (content, mut blobs) = (self.content, HashSet::new());
        for key in [Some(name.clone()), None] {
            for &(layout, digest) in self.images.get(&key).into_iter().flatten() {
                let source = EarlierSource {
                    source: LayoutSource { layout, content },
                    has_manifests: matches!(layout.blob(digest), Ok(Some(_))),
                };
                let parts = refusal(Box::pin(parts_of(&source, name, digest)).await)?;
                let parts = parts.into_iter().flatten();
                blobs.extend(
                    parts
                        .filter(|it| it.kind == PartKind::Blob)
                        .map(|it| it.digest),
                );
            }
        }
        Ok(blobs)
    }
}

/// The manifests that an earlier export had. Only for a copy of its index does the registry supply them.
struct EarlierSource<'a> {
    source: LayoutSource<'a>,
    has_manifests: bool,
}

impl ManifestSource for EarlierSource<'_> {
    async fn manifest(&self, name: &Name, digest: &Digest) -> Result<Option<Bytes>, ArchiveError> {
        let layout = self.source.layout;
        if layout.absent.as_ref().is_some_and(|it| it.contains(digest))
            || (self.has_manifests && layout.blob(digest)?.is_none())
        {
            return Ok(None);
        }
        self.source.manifest(name, digest).await
    }

    fn missing(&self, _: &Name, _: &Digest, _is_platform: bool) -> Option<String> {
        None
    }
}
