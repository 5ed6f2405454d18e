//! A list of images, prepared so that a page of it touches only the images that it shows.

use std::cmp::Reverse;
use std::sync::OnceLock;
use std::time::SystemTime;

use roadstead_oci::{Digest, Tag};
use roadstead_repository::ImageState;

use crate::version::Version;
use crate::views::marks::{ImageTags, SomeTags};
use crate::views::repository::ImageOrder;

/// No tag contains it.
const SEPARATOR: char = ' ';

#[derive(Debug)]
pub(super) struct ListedImage {
    pub(super) digest: Digest,
    /// The last push of any of its tags, or of the manifest if it has none.
    pub(super) pushed: Option<SystemTime>,
    /// `latest`, versions from the most exact, and the others from the newest.
    pub(super) tags: Vec<(Option<SystemTime>, Tag)>,
    pub(super) immutable: SomeTags,
    pub(super) untagged: Option<ImageState>,
}

#[derive(Debug, Default)]
pub(super) struct ImageList {
    /// Newest first. The other fields have positions in it.
    images: Vec<ListedImage>,
    /// All tags in one text of small letters, for the filter, and where those of each image end.
    text: String,
    ends: Vec<usize>,
    by_digest: Vec<usize>,
    by_version: OnceLock<Vec<usize>>,
    by_name: OnceLock<Vec<usize>>,
    has_counters: OnceLock<bool>,
}

/// Capitals do not matter.
pub(super) fn passes_filter(tag: &str, filter: &str) -> bool {
    filter.is_empty()
        || tag
            .to_ascii_lowercase()
            .contains(&filter.to_ascii_lowercase())
}

impl ListedImage {
    fn versions(&self) -> impl Iterator<Item = Version> {
        self.tags.iter().filter_map(|(_, tag)| Version::of(tag))
    }

    /// Whether the digest begins with the text, which has at least the digits that a person would type.
    fn has_digest(&self, text: &str) -> bool {
        text.len() >= 6
            && (self.digest.hex().starts_with(text)
                || (text.contains(':') && self.digest.as_str().starts_with(text)))
    }

    /// The first `limit` tags that contain the filter.
    pub(super) fn shown_tags(&self, filter: &str, limit: usize) -> ImageTags {
        let filter = if self.has_digest(&filter.to_ascii_lowercase()) {
            ""
        } else {
            filter
        };
        let all = self.tags.iter().map(|(_, tag)| tag);
        let shown = all
            .filter(|it| passes_filter(it.as_str(), filter))
            .take(limit);
        ImageTags {
            blocked: None,
            shown: shown.cloned().collect(),
            all: self.tags.len(),
            immutable: self.immutable.clone(),
            due: None,
        }
    }

    /// The first tag with its numbers filled up, so that `pr-9` sorts before `pr-10`.
    fn name(&self) -> Vec<u8> {
        let tag = self.tags.first().map_or("", |(_, tag)| tag.as_str());
        let mut key = Vec::with_capacity(tag.len() + 4);
        for run in tag
            .as_bytes()
            .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit())
        {
            if run[0].is_ascii_digit() {
                key.extend([b'0', run.len().to_le_bytes()[0]]);
            }
            key.extend(run.iter().map(u8::to_ascii_lowercase));
        }
        key
    }
}

impl ImageList {
    pub(super) fn new(images: Vec<ListedImage>) -> Self {
        let (mut text, mut ends) = (String::new(), Vec::with_capacity(images.len()));
        for image in &images {
            for (_, tag) in &image.tags {
                text.push_str(tag.as_str());
                text.push(SEPARATOR);
            }
            ends.push(text.len());
        }
        text.make_ascii_lowercase();
        text.shrink_to_fit();
        let mut by_digest: Vec<usize> = (0..images.len()).collect();
        by_digest.sort_by_cached_key(|at| images[*at].digest.hex());
        Self {
            images,
            text,
            ends,
            by_digest,
            ..Self::default()
        }
    }

    /// Newest first.
    pub(super) fn all(&self) -> &[ListedImage] {
        &self.images
    }

    pub(super) fn find(&self, digest: &Digest) -> Option<&ListedImage> {
        let mut found = self.beginning_with(digest.hex()).map(|at| &self.images[at]);
        found.find(|it| it.digest == *digest)
    }

    /// The number of the images that pass the filter, and up to `limit` of them after the first `from`. Orders that need
    /// the manifests are left to the caller.
    pub(super) fn page(
        &self,
        order: ImageOrder,
        filter: &str,
        from: usize,
        limit: usize,
    ) -> (usize, Vec<&ListedImage>) {
        let count = self.images.len();
        let position = |rank: usize| match order {
            ImageOrder::Newest | ImageOrder::Pulled | ImageOrder::Size => rank,
            ImageOrder::Oldest => count - 1 - rank,
            ImageOrder::Version => self.by_version()[rank],
            ImageOrder::Name => self.by_name()[rank],
        };
        if filter.is_empty() {
            let shown = (from..count).take(limit).map(position);
            return (count, shown.map(|at| &self.images[at]).collect());
        }
        let (found, passes) = self.passing(filter);
        let all = (0..count).map(position).filter(|at| passes[*at]);
        let shown = all.take(found).skip(from).take(limit);
        (found, shown.map(|at| &self.images[at]).collect())
    }

    /// Sorts now, so that no view has to.
    pub(super) fn prepare_orders(&self) {
        self.by_version();
        self.by_name();
    }

    /// How many images have the text in a tag or at the beginning of their digest, and which.
    fn passing(&self, filter: &str) -> (usize, Vec<bool>) {
        let (mut found, mut passes) = (0, vec![false; self.images.len()]);
        if filter.contains(SEPARATOR) {
            return (found, passes);
        }
        let filter = &filter.to_ascii_lowercase();
        let by_tag = self.text.match_indices(filter);
        let by_tag = by_tag.map(|(start, _)| self.ends.partition_point(|end| *end <= start));
        let hex = filter
            .split_once(':')
            .map_or(filter.as_str(), |(_, hex)| hex);
        let by_digest = self.beginning_with(hex);
        for at in by_tag.chain(by_digest.filter(|at| self.images[*at].has_digest(filter))) {
            found += usize::from(!passes[at]);
            passes[at] = true;
        }
        (found, passes)
    }

    fn beginning_with<'a>(&'a self, hex: &'a str) -> impl Iterator<Item = usize> + 'a {
        let digits = move |at: &usize| self.images[*at].digest.hex();
        let first = self.by_digest.partition_point(|at| digits(at) < hex);
        let later = self.by_digest[first..].iter().copied();
        later.take_while(move |at| digits(at).starts_with(hex))
    }

    /// The versions of an image, read in the light of the other images' tags.
    pub(super) fn versions_of(&self, image: &ListedImage) -> impl Iterator<Item = Version> {
        let has_counters = *self.has_counters.get_or_init(|| {
            let mut all = self.images.iter().flat_map(ListedImage::versions);
            all.any(|version| version.is_counter())
        });

        image.versions().map(move |version| {
            if has_counters {
                version.beside_counters()
            } else {
                version
            }
        })
    }

    /// From the highest version. Images without one follow, newest first.
    fn by_version(&self) -> &[usize] {
        self.by_version
            .get_or_init(|| self.sorted(|it| Reverse(self.versions_of(it).max())))
    }

    fn by_name(&self) -> &[usize] {
        self.by_name.get_or_init(|| self.sorted(ListedImage::name))
    }

    fn sorted<K: Ord>(&self, key: impl Fn(&ListedImage) -> K) -> Vec<usize> {
        let mut positions: Vec<usize> = (0..self.images.len()).collect();
        positions.sort_by_cached_key(|at| key(&self.images[*at]));
        positions
    }
}
