//! Finds file times that cannot be push times.
//!
//! A push writes the link of its manifest and then its tag, before the next push begins. A copy writes all manifests of a
//! repository and then all tags, or the other way round. A tool that copies through the API pushes in the order of the
//! tag list.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use roadstead_oci::Digest;

use crate::rules::{PushTime, TaggedImage};

/// The clocks of a node and of its storage may differ by this much.
const CLOCK_TOLERANCE: Duration = Duration::from_mins(1);

/// Files that are written one after the other have times this close, also with the coarse clock of a kernel.
const TICK: Duration = Duration::from_millis(20);

/// A copy takes less than this from one tag to the next.
const COPY_PAUSE: Duration = Duration::from_secs(50);

/// A copy writes a manifest's link at most this long after its tag, and more for each tag. A later link is from a push by
/// digest.
const COPY_TIME: Duration = Duration::from_secs(10);
const COPY_TIME_PER_TAG: Duration = Duration::from_millis(50);

/// A tool takes less than this to push one image.
const PUSH_PAUSE: Duration = Duration::from_hours(1);

/// Images that parallel jobs, or chance, do not explain: at the beginning of a repository, and later.
const FEW: usize = 3;
const MANY: usize = 8;

/// The tags of a repository with a file time in this span were pushed before its end, in an unknown order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnreliableTime {
    pub from: SystemTime,
    pub to: SystemTime,
    pub cause: UnreliableCause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum UnreliableCause {
    #[display("were copied without their file times")]
    Copied,
    #[display("were pushed in the order of their names, as by skopeo sync")]
    NameOrder,
    #[display("were dated in the future")]
    Future,
    /// A few pushes at the same time, as CI does each day.
    #[display("were pushed at the same time")]
    Parallel,
}

impl UnreliableTime {
    pub fn contains(&self, image: &TaggedImage) -> bool {
        let is_within = |time| self.from <= time && time <= self.to;
        let is_about_files = matches!(
            self.cause,
            UnreliableCause::Copied | UnreliableCause::Parallel
        );
        let is_known =
            matches!(image.time, PushTime::Restored(_)) || (is_about_files && image.file.is_some());
        !is_known && image.pushed.is_some_and(is_within)
    }

    /// Takes the tags in the span out of the order of pushes.
    pub fn apply(&self, images: &mut [TaggedImage]) {
        for image in images.iter_mut().filter(|image| self.contains(image)) {
            image.time = PushTime::Before(match image.time {
                PushTime::Before(other) => other.max(self.to),
                _ => self.to,
            });
        }
    }
}

type DatedTag<'a> = (SystemTime, &'a TaggedImage);

/// The unreliable times of the tags whose file time still counts as their push time. `linked` has the times of the manifests'
/// links, as far as they are known.
pub fn find_unreliable_times(
    images: &[TaggedImage],
    linked: &[(Digest, SystemTime)],
    now: SystemTime,
) -> Vec<UnreliableTime> {
    let tags = images.iter();
    let tags = tags.filter(|it| it.time == PushTime::OfFile && it.subject().is_none());
    let mut tags: Vec<DatedTag<'_>> = tags.filter_map(|it| Some((it.pushed?, it))).collect();
    tags.sort_unstable_by_key(|(time, image)| (*time, &image.tag));
    let (past, future) = tags.split_at(tags.partition_point(|it| it.0 <= now + CLOCK_TOLERANCE));
    let mut linked: HashMap<_, _> = linked.iter().map(|(digest, at)| (digest, *at)).collect();
    // A restoration writes the link again, and so does a later push under another tag.
    for restored in images
        .iter()
        .filter(|it| it.restored_until.or(it.file).is_some())
    {
        linked.remove(&restored.digest);
    }
    let future = future.chunk_by(|one, next| next.0 <= one.0 + CLOCK_TOLERANCE);
    let future = future.map(|tags| span(tags, UnreliableCause::Future));
    let unrecorded = past.iter().filter(|it| it.1.file.is_none());
    let mut unreliable = copies(&unrecorded.copied().collect::<Vec<_>>(), &linked);
    unreliable.extend(name_orders(past).into_iter().chain(future));
    unreliable
}

fn span(tags: &[DatedTag<'_>], cause: UnreliableCause) -> UnreliableTime {
    let (from, to) = (tags[0].0, tags[tags.len() - 1].0);
    UnreliableTime { from, to, cause }
}

/// When the files of an image were written.
#[derive(Debug, Clone, Copy)]
struct ImageFiles {
    first_tag: SystemTime,
    last_tag: SystemTime,
    link: Option<SystemTime>,
}

impl ImageFiles {
    /// The time that its last push would have taken.
    fn interval(&self) -> (SystemTime, SystemTime) {
        let link = self.link.unwrap_or(self.last_tag);
        (link.min(self.last_tag), link.max(self.last_tag))
    }
}

/// Groups of images whose pushes would have overlapped.
fn copies(tags: &[DatedTag<'_>], linked: &HashMap<&Digest, SystemTime>) -> Vec<UnreliableTime> {
    let count = u32::try_from(tags.len()).unwrap_or(u32::MAX);
    let longest = COPY_TIME + COPY_TIME_PER_TAG * count;
    let mut images: HashMap<&Digest, ImageFiles> = HashMap::new();
    for (time, image) in tags {
        let earlier = images.get(&image.digest);
        let earlier = earlier.filter(|it| *time <= it.last_tag + longest);
        let link = linked.get(&image.digest).copied();
        let files = ImageFiles {
            first_tag: earlier.map_or(*time, |it| it.first_tag),
            last_tag: *time,
            link: link.filter(|link| *link <= *time + longest),
        };
        images.insert(&image.digest, files);
    }
    let mut images: Vec<ImageFiles> = images.into_values().collect();
    images.sort_unstable_by_key(ImageFiles::interval);
    let mut end = UNIX_EPOCH;
    let bursts = images.chunk_by_mut(|one, next| {
        end = end.max(one.interval().1);
        next.interval().0 <= end + TICK
    });
    let mut unreliable = Vec::new();
    for burst in bursts {
        burst.sort_unstable_by_key(|it| it.last_tag);
        let groups = burst.chunk_by_mut(|one, next| next.last_tag <= one.last_tag + COPY_PAUSE);
        unreliable.extend(groups.filter_map(|group| overlapping(group, tags[0].0)));
    }
    unreliable
}

/// Unreliable if a third of all pairs overlap: in a copy nearly all do, among the pushes of a busy registry few.
fn overlapping(group: &mut [ImageFiles], oldest: SystemTime) -> Option<UnreliableTime> {
    forget_repeated_push(group);
    let last = group.last()?;
    // Two pushes hardly share a tick. They may share a second: that counts only beside another sign of a copy.
    let has_fraction = |age: Duration| age.subsec_nanos() > 0;
    let counts_ties = last
        .last_tag
        .duration_since(UNIX_EPOCH)
        .is_ok_and(has_fraction)
        || overlaps(group, false) > 0
        || (group.len() >= MANY
            && group.iter().all(|it| it.link == group[0].link)
            && last.link < Some(last.last_tag));
    let overlaps = overlaps(group, counts_ties);
    if overlaps == 0 || 6 * overlaps < group.len() * (group.len() - 1) {
        return None;
    }
    let from = group.iter().map(|it| it.first_tag).min()?;
    let is_copy = group.len() >= if from <= oldest { FEW } else { MANY };
    let (cause, margin) = if is_copy {
        (UnreliableCause::Copied, TICK)
    } else {
        (UnreliableCause::Parallel, Duration::ZERO)
    };
    let (from, to) = (from - margin, last.last_tag + margin);
    Some(UnreliableTime { from, to, cause })
}

/// The pairs of images whose pushes would have overlapped. With `counts_ties`, also those with the same time in all files.
fn overlaps(group: &[ImageFiles], counts_ties: bool) -> usize {
    let intervals = group.iter().map(|it| match it.interval() {
        (start, end) if counts_ties && start == end && it.link.is_some() => {
            (start - Duration::from_nanos(1), end)
        }
        interval => interval,
    });
    let mut intervals: Vec<_> = intervals.collect();
    intervals.sort_unstable();
    let later = |at: usize| intervals[at + 1..].partition_point(|it| it.0 < intervals[at].1);
    (0..intervals.len()).map(later).sum()
}

/// One link that is newer than all other files is from a repeated push: an immutable tag keeps its time.
fn forget_repeated_push(group: &mut [ImageFiles]) {
    let is_late = |at: &usize| group[at - 1].link > Some(group[*at].last_tag);
    let late: Vec<usize> = (1..group.len()).filter(is_late).collect();
    if let [next] = late[..] {
        let link = group[next - 1].link;
        if group.iter().filter(|it| it.link >= link).count() == 1 {
            group[next - 1].link = None;
        }
    }
}

/// Series of pushes in the byte order of their names, against the order of the numbers in them: `v1.19`, `v1.2`.
fn name_orders(tags: &[DatedTag<'_>]) -> Vec<UnreliableTime> {
    let series = tags.chunk_by(|one, next| one.1.tag < next.1.tag && next.0 <= one.0 + PUSH_PAUSE);
    let series = series.enumerate().filter(|(at, series)| {
        let images: HashSet<&Digest> = series.iter().map(|it| &it.1.digest).collect();
        (*at == 0 && images.len() >= FEW && steps_back(series, without_digits) > 0)
            || (images.len() >= MANY && steps_back(series, |_name| String::new()) >= FEW)
    });
    let unreliable = series.map(|(_, series)| span(series, UnreliableCause::NameOrder));
    unreliable.collect()
}

fn without_digits(name: &str) -> String {
    name.replace(|c: char| c.is_ascii_digit(), "")
}

/// The number of tags that follow a higher one of their family.
fn steps_back(series: &[DatedTag<'_>], family: fn(&str) -> String) -> usize {
    let (mut highest, mut steps) = (HashMap::<String, Vec<u8>>::new(), 0);
    for together in series.chunk_by(|one, next| one.0 == next.0) {
        let names = together.iter().map(|it| it.1.tag.as_str());
        let keys: Vec<_> = names.map(|it| (family(it), version_key(it))).collect();
        let is_back = |(family, key): &&(String, Vec<u8>)| highest.get(family) > Some(key);
        steps += keys.iter().filter(is_back).count();
        for (family, key) in keys {
            let known = highest.entry(family).or_default();
            *known = key.max(std::mem::take(known));
        }
    }
    steps
}

/// Sorts as the name does, but numbers by their value: each has its length before it.
fn version_key(name: &str) -> Vec<u8> {
    let mut key = Vec::new();
    let is_same_kind = |one: &u8, next: &u8| one.is_ascii_digit() == next.is_ascii_digit();
    for part in name.as_bytes().chunk_by(is_same_kind) {
        if part[0].is_ascii_digit() {
            key.extend([b'0', u8::try_from(part.len()).unwrap_or(u8::MAX)]);
        }
        key.extend(part);
    }
    key
}

#[cfg(test)]
mod tests;
