//! Whether an image has a tag, what it is a part of, and what will happen to it.

use roadstead_images::Fate;
use roadstead_oci::{Digest, Tag};

use super::ImageView;

/// Tags and indexes that the page names as parents.
const NAMED: usize = 100;

/// An image that has the shown one as a part.
#[derive(Debug)]
pub(crate) struct ParentImage {
    pub digest: Digest,
    pub tags: Vec<Tag>,
}

#[derive(Debug, Default)]
pub(crate) struct Parents {
    /// Those with tags first.
    pub images: Vec<ParentImage>,
    /// The number of untagged ones that the visitor may not see.
    pub hidden: usize,
    /// A sentence about each part that the search could not read.
    pub gaps: Vec<String>,
    /// The search is still running.
    pub is_pending: bool,
}

impl Parents {
    pub(crate) fn pending() -> Self {
        Self {
            is_pending: true,
            ..Self::default()
        }
    }

    pub(crate) fn exist(&self) -> bool {
        !self.images.is_empty() || self.hidden > 0
    }

    pub(crate) fn has_tag(&self) -> bool {
        self.images.iter().any(|image| !image.tags.is_empty())
    }

    pub(crate) fn hide_untagged(&mut self) {
        let all = self.images.len();
        self.images.retain(|image| !image.tags.is_empty());
        self.hidden += all - self.images.len();
    }

    /// The end of each link, such as `:v1`, with its text.
    fn links(&self) -> impl Iterator<Item = (String, String)> {
        self.images.iter().flat_map(|image| {
            let tags = image
                .tags
                .iter()
                .map(|tag| (format!(":{tag}"), tag.to_string()));
            let untagged = image.tags.is_empty().then(|| {
                let text = format!("{} (untagged)", crate::format::short(&image.digest));
                (format!("@{}", image.digest), text)
            });
            tags.chain(untagged)
        })
    }

    pub(super) fn named(&self) -> Vec<(String, String)> {
        self.links().take(NAMED).collect()
    }

    pub(super) fn unnamed(&self) -> usize {
        self.links().skip(NAMED).count()
    }
}

/// The answer of the history about an image without a tag.
#[derive(Debug, Default)]
pub(crate) struct ImagePast {
    /// `None` if it could not be found out in time.
    pub fate: Option<Fate>,
    pub former_tags: Vec<Tag>,
}

impl ImageView<'_> {
    /// `None` for an attachment, which stays with its image, and while the tags are not known.
    pub(super) fn state(&self) -> Option<String> {
        let image = &self.image;
        let fate = self.past.as_ref().map(|past| past.fate);
        let due = image.tags.due.as_ref().map_or(0, |due| due.count);

        let state = match fate {
            _ if image.subject.is_some() => return None,
            _ if image.tags.all > 0 && self.mirror.is_some() => {
                "tagged; kept until the mirror evicts it"
            }
            _ if image.tags.all > 0 && due >= image.tags.all => {
                "tagged; retention no longer keeps it, so a coming run removes its tags"
            }
            _ if image.tags.all > 0 && due > 0 => {
                "tagged; a coming run of retention removes some of its tags, and the others keep it"
            }
            _ if image.tags.all > 0 => "tagged; kept as long as it has a tag",
            Some(Some(fate)) => return Some(fate.to_string()),
            _ if image.parents.has_tag() => {
                "no tag of its own; kept as long as it is a part of a tagged image"
            }
            _ if image.is_large || image.parents.is_pending => return None,
            Some(None) => "untagged; until when it stays could not be read in time",
            None => "untagged",
        };
        Some(state.to_owned())
    }
}
