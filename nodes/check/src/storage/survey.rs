//! The directories of the layout that only some pushes write to: one for each first byte of a digest, and those of
//! repositories. A registry that ran as root leaves some of them to root.

use std::collections::VecDeque;
use std::path::Path;

use roadstead_storage_driver::layout;

use crate::directories::{dangling_link, is_refused};

/// Bounds time and memory: a network file system answers for so many within seconds.
pub(super) const MOST_ENTRIES: usize = 2000;

/// The result of [`survey`].
pub(super) enum Survey {
    Writable,
    /// No obstacle among the first [`MOST_ENTRIES`] below `repositories`.
    Incomplete,
    /// The first obstacle, with its path.
    Refused(String),
    Dangling(String),
}

/// The first dangling symbolic link on the way to the blobs or the repositories. Blocks.
pub(super) fn missing_disk(root: &Path) -> Option<String> {
    let blobs = root.join(layout::blobs().relative());
    let repositories = root.join(layout::repositories().relative());
    let tops = [blobs.join("sha256"), blobs.join("sha512"), repositories];
    let mut all = tops.iter().flat_map(|it| it.ancestors());
    all.find_map(dangling_link)
}

/// Blocks.
pub(super) fn survey(root: &Path) -> Survey {
    if let Some(link) = missing_disk(root) {
        return Survey::Dangling(link);
    }
    for algorithm in ["sha256", "sha512"] {
        let top = root.join(layout::blobs().relative()).join(algorithm);
        let mut prefixes = (0..=u8::MAX).map(|byte| top.join(format!("{byte:02x}")));
        if top.is_dir()
            && let Some(found) = obstacle(&top).or_else(|| prefixes.find_map(|it| obstacle(&it)))
        {
            return found;
        }
    }
    repositories(root)
}

fn obstacle(directory: &Path) -> Option<Survey> {
    if is_refused(directory) {
        let shown = directory.display();
        return Some(Survey::Refused(format!("{shown} cannot be written")));
    }
    dangling_link(directory).map(Survey::Dangling)
}

/// Breadth first, so that the limit leaves out the tags of a repository before it leaves out a repository.
fn repositories(root: &Path) -> Survey {
    let mut queue = VecDeque::from([(root.join(layout::repositories().relative()), false)]);
    let mut seen = 0;
    while let Some((directory, is_in_repository)) = queue.pop_front() {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            seen += 1;
            if seen > MOST_ENTRIES {
                return Survey::Incomplete;
            }
            let (path, name) = (entry.path(), entry.file_name());
            let name = name.to_string_lossy();
            let is_inside = is_in_repository || name == "_layers" || name == "_manifests";
            if !(is_inside || is_component(&name)) || path.is_file() {
                continue;
            }
            if let Some(found) = obstacle(&path) {
                return found;
            }
            // Below these lies a directory for each digest, which is written once.
            if !(is_inside && (name == "sha256" || name == "sha512")) {
                queue.push_back((path, is_inside));
            }
        }
    }
    Survey::Writable
}

/// Whether this may be a part of a repository's name, unlike `lost+found`, `.snapshot` or `_uploads`.
fn is_component(name: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
    name.starts_with(is_plain) && name.chars().all(|it| is_plain(it) || "._-".contains(it))
}
