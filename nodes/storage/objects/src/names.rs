//! The names of a directory, in their order.
//!
//! A store lists by key, and a directory's key ends in a slash: `a-b` comes before `a/`, while the name `a` comes before
//! `a-b`. So a partial listing may miss directories that sort before its last name. Only prefixes of that name are possible,
//! so those few are checked one by one.

use std::collections::BTreeMap;

use roadstead_storage_driver::DirectoryEntry;

/// Names after a certain one, collected from pages of keys.
#[derive(Debug)]
pub(crate) struct ListedNames<'a> {
    prefix: &'a str,
    after: Option<&'a str>,
    /// Whether each is a directory.
    seen: BTreeMap<String, bool>,
    /// The name of the last key.
    pub(crate) last: String,
}

impl<'a> ListedNames<'a> {
    /// `prefix` is the directory's, with its final slash.
    pub(crate) fn new(prefix: &'a str, after: Option<&'a str>) -> Self {
        Self {
            prefix,
            after,
            seen: BTreeMap::new(),
            last: String::new(),
        }
    }

    /// Adds a page: keys of files, and keys of directories with their final slash.
    pub(crate) fn add<'k>(
        &mut self,
        files: impl Iterator<Item = &'k str>,
        directories: impl Iterator<Item = &'k str>,
    ) {
        let files = files.map(|key| (key, false));
        let directories = directories.map(|key| (key, true));
        let mut last = "";
        for (key, is_directory) in files.chain(directories) {
            let Some(rest) = key.strip_prefix(self.prefix) else {
                continue;
            };
            last = last.max(rest);
            let name = rest.strip_suffix('/').unwrap_or(rest);
            // Web consoles create an object with the directory's own key.
            let named = !name.is_empty() && !name.contains('/');
            if named && self.after.is_none_or(|after| name > after) {
                *self.seen.entry(name.to_owned()).or_default() |= is_directory;
            }
        }
        last.trim_end_matches('/').clone_into(&mut self.last);
    }

    pub(crate) fn len(&self) -> usize {
        self.seen.len()
    }

    /// Directories that the pages so far may have missed.
    pub(crate) fn missed(&self) -> Vec<String> {
        let cuts = self.last.match_indices(['-', '.']);
        let names = cuts.filter_map(|(at, _)| self.last.get(..at));
        let unseen = |name: &&str| {
            !name.is_empty()
                && self.after.is_none_or(|after| *name > after)
                && self.seen.get(*name) != Some(&true)
        };
        names.filter(unseen).map(str::to_owned).collect()
    }

    /// Adds missed directories that exist.
    pub(crate) fn add_directories(&mut self, names: impl Iterator<Item = String>) {
        self.seen.extend(names.map(|name| (name, true)));
    }

    /// The first names.
    pub(crate) fn entries(self, limit: usize) -> Vec<DirectoryEntry> {
        let entry = |(name, is_directory)| DirectoryEntry { name, is_directory };
        self.seen.into_iter().take(limit).map(entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_listing_knows_which_names_it_may_miss() {
        let mut names = ListedNames::new("d/", Some("1.0"));
        let files = ["d/", "d/1.0-a"].into_iter();
        names.add(files, ["d/1.0/", "d/1.2.3-rc.1/"].into_iter());
        assert_eq!(
            names.seen,
            [("1.0-a".to_owned(), false), ("1.2.3-rc.1".to_owned(), true)].into()
        );
        assert_eq!(names.missed(), ["1.2", "1.2.3", "1.2.3-rc"]);
    }

    #[test]
    fn a_name_of_a_file_and_a_directory_counts_as_a_directory() {
        let mut names = ListedNames::new("", None);
        names.add(["a"].into_iter(), ["a/"].into_iter());
        assert_eq!(names.seen, [("a".to_owned(), true)].into());
    }
}
