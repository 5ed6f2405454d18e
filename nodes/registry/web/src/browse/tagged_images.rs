//! The tags of a repository, grouped by image.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::time::SystemTime;

use roadstead_oci::{Digest, Tag};
use roadstead_tag_rules::subject_of;

use super::image_list::{ImageList, ListedImage};
use crate::version::Version;
use crate::views::marks::SomeTags;

/// The tag that clients take if they are given none.
const LATEST: &str = "latest";

/// The newest images among which one to pull is looked for: some may be caches of builds.
const NEWEST: usize = 5;

/// The time of its push, a tag, and its manifest.
pub(super) type ListedTag = (Option<SystemTime>, Tag, Digest);

#[derive(Debug, Default)]
pub(super) struct TaggedImages {
    pub(super) images: ImageList,
    /// The tags of signatures and other attachments, by the manifest that they name.
    attached: HashMap<Digest, Vec<ListedImage>>,
    /// The other way: from the manifest of such a tag to the one that it names.
    subjects: HashMap<Digest, Digest>,
    /// Those whose manifest is not in the repository.
    pub(super) detached: ImageList,
    /// All tags, and those of images.
    pub(super) count: usize,
    pub(super) of_images: usize,
    /// The images that a visitor may want to pull, from the most likely.
    pub(super) preferred: Vec<usize>,
}

impl TaggedImages {
    /// `own` are images, however their tags are named.
    pub(super) fn new(
        mut tags: Vec<ListedTag>,
        own: &HashSet<Digest>,
        is_immutable: impl Fn(&Tag) -> bool,
    ) -> Self {
        tags.sort_unstable_by(|one, other| (other.0, &other.1).cmp(&(one.0, &one.1)));
        let mut all = Self {
            count: tags.len(),
            ..Self::default()
        };
        let mut images: Vec<ListedImage> = Vec::new();
        let mut positions: HashMap<Digest, usize> = HashMap::new();
        for (pushed, tag, digest) in tags {
            let subject = subject_of(&tag).filter(|it| *it != digest && !own.contains(&digest));
            let mut immutable = SomeTags::default();
            if is_immutable(&tag) {
                immutable.add(&tag);
            }
            all.of_images += usize::from(subject.is_none());
            if let (None, Some(at)) = (&subject, positions.get(&digest)) {
                let image = &mut images[*at];
                if immutable.count > 0 {
                    image.immutable.add(&tag);
                }
                image.tags.push((pushed, tag));
                continue;
            }
            let image = ListedImage {
                digest,
                pushed,
                tags: vec![(pushed, tag)],
                immutable,
                untagged: None,
            };
            if let Some(subject) = subject {
                all.subjects.insert(image.digest.clone(), subject.clone());
                all.attached.entry(subject).or_default().push(image);
            } else {
                positions.insert(image.digest.clone(), images.len());
                images.push(image);
            }
        }
        for image in &mut images {
            image.tags.sort_by_cached_key(|(_, tag)| {
                let version = Version::of(tag).map(|it| it.rank_as_name());
                Reverse((tag.as_str() == LATEST, version))
            });
        }
        all.images = ImageList::new(images);
        all.preferred = all.find_preferred();
        all
    }

    /// `latest`, else the highest release, else the newest.
    fn find_preferred(&self) -> Vec<usize> {
        let images = || self.images.all().iter();
        let latest = images().position(|it| {
            it.tags
                .first()
                .is_some_and(|(_, tag)| tag.as_str() == LATEST)
        });
        let releases = images().enumerate().filter_map(|(at, image)| {
            Some((
                self.images
                    .versions_of(image)
                    .filter_map(Version::rank_as_release)
                    .max()?,
                Reverse(at),
            ))
        });
        let release = releases.max().map(|(_, Reverse(at))| at);
        let newest = 0..self.images.all().len().min(NEWEST);
        latest.into_iter().chain(release).chain(newest).collect()
    }

    /// The manifests that attachments name and that have no tag: platforms, untagged images, and absent ones.
    pub(super) fn untagged_subjects(&self) -> Vec<Digest> {
        let subjects = self.attached.keys();
        subjects
            .filter(|it| self.images.find(it).is_none())
            .cloned()
            .collect()
    }

    pub(super) fn detach(&mut self, absent: &[Digest]) {
        let detached = absent.iter().filter_map(|it| self.attached.remove(it));
        let mut detached: Vec<_> = detached.flatten().collect();
        detached.sort_unstable_by(|one, other| other.tags.cmp(&one.tags));
        self.detached = ImageList::new(detached);
    }

    /// The manifest that the tag of this attachment names.
    pub(super) fn subject(&self, attachment: &Digest) -> Option<&Digest> {
        self.subjects.get(attachment)
    }

    /// The tags that name this manifest, with their own manifests.
    pub(super) fn attached_to<'a>(
        &'a self,
        subject: &Digest,
    ) -> impl Iterator<Item = (&'a Tag, &'a Digest)> + use<'a> {
        let attached = self.attached.get(subject).into_iter().flatten();
        attached.filter_map(|it| Some((&it.tags.first()?.1, &it.digest)))
    }

    /// Those of attachments as well, in no order.
    pub(super) fn all(&self) -> impl Iterator<Item = (Option<SystemTime>, &Tag, &Digest)> {
        let attachments = self.attached.values().flatten().chain(self.detached.all());
        let all = self.images.all().iter().chain(attachments);
        all.flat_map(|image| {
            image
                .tags
                .iter()
                .map(|(pushed, tag)| (*pushed, tag, &image.digest))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use roadstead_oci::Algorithm;

    use super::*;
    use crate::views::repository::ImageOrder;

    /// Images from the oldest, each with its tags.
    fn pushed(images: &[&str]) -> TaggedImages {
        let tags = images.iter().zip(1..).flat_map(|(tags, second)| {
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(second);
            let digest = Digest::of(Algorithm::Sha256, tags.as_bytes());
            tags.split(' ')
                .map(move |tag| (Some(time), tag.parse().unwrap(), digest.clone()))
        });
        TaggedImages::new(tags.collect(), &HashSet::new(), |_| false)
    }

    /// The number of all that pass the filter, and the first tag of each row.
    fn page(all: &TaggedImages, order: ImageOrder, filter: &str, from: usize) -> String {
        let (count, rows) = all.images.page(order, filter, from, 5);
        let tags: Vec<&str> = rows.iter().map(|it| it.tags[0].1.as_str()).collect();
        format!("{count}: {}", tags.join(" "))
    }

    #[test]
    fn the_image_to_pull_is_latest_or_the_highest_release_or_the_newest() {
        for (images, wanted) in [
            (&["v1 latest", "v2", "pr-1"][..], "latest"),
            (
                &["v2 v2.10.0 v2.10", "v2.9.1", "v3.0.0-rc1", "1234567"],
                "v2.10.0",
            ),
            (&["1.0.0_build.1", "0.9.0"], "1.0.0_build.1"),
            (&["17", "9.6", "16"], "17"),
            (
                &["1.27.3-alpine", "1.26.2-alpine", "pr-77"],
                "1.27.3-alpine",
            ),
            (&["20261201.3", "v1.5.0", "v1.4.0"], "v1.5.0"),
            (&["1.2.0", "1.2.0_amd64", "1.2.0_arm64"], "1.2.0"),
            (&["1.2.0", "1.3.0-feature-x", "458"], "1.2.0"),
            (&["pr-2", "main", "pr-1"], "pr-1"),
        ] {
            let all = pushed(images);
            let preferred = &all.images.all()[all.preferred[0]];
            assert_eq!(preferred.tags[0].1.as_str(), wanted);
        }
    }

    #[test]
    fn numbers_are_ordered_by_their_value() {
        let all = pushed(&["pr-10", "v1.10.0", "v1.10.0-rc1", "v1.9.0", "pr-9"]);
        assert_eq!(
            page(&all, ImageOrder::Version, "", 0),
            "5: v1.10.0 v1.10.0-rc1 v1.9.0 pr-9 pr-10"
        );
        assert_eq!(
            page(&all, ImageOrder::Name, "", 0),
            "5: pr-9 pr-10 v1.9.0 v1.10.0 v1.10.0-rc1"
        );
    }

    #[test]
    fn the_filter_finds_each_image_once_in_each_order_and_on_each_page() {
        let all = pushed(&["aa a1", "b", "c ca", "a", "d"]);
        let digest = Digest::of(Algorithm::Sha256, b"b");
        for (order, filter, from, expected) in [
            (ImageOrder::Newest, "a", 0, "3: a ca aa"),
            (ImageOrder::Oldest, "a", 1, "3: ca a"),
            (ImageOrder::Name, "a", 0, "3: a aa ca"),
            (ImageOrder::Oldest, "", 3, "5: a d"),
            (ImageOrder::Oldest, "", usize::MAX, "5: "),
            (ImageOrder::Newest, "a", usize::MAX, "3: "),
            (ImageOrder::Newest, "d a", 0, "0: "),
            (ImageOrder::Newest, "da", 0, "0: "),
            (ImageOrder::Newest, "ü", 0, "0: "),
            (ImageOrder::Newest, digest.as_str(), 0, "1: b"),
            (
                ImageOrder::Newest,
                &format!("{:.6}", digest.hex()),
                0,
                "1: b",
            ),
            (
                ImageOrder::Newest,
                &format!("{:.5}", digest.hex()),
                0,
                "0: ",
            ),
        ] {
            assert_eq!(page(&all, order, filter, from), expected, "{filter}");
        }
        assert_eq!(page(&pushed(&[]), ImageOrder::Oldest, "a", 0), "0: ");
    }
}
