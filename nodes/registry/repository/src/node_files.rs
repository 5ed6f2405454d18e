//! Directories in which each node publishes a file for the other nodes.
//!
//! ```text
//! <epoch>-<joined>[-<number>]     of the node with this lease, until the lease ends
//! <written>-<id>-2                of any server, until another one has merged its content
//! ```
//! A node writes each version under a new name, and removes the former one: a bucket may keep all versions of a file, and
//! refuse the ten thousandth.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_machine::{Node, Nodes, Timestamp};
use roadstead_storage_driver::{Driver, StoreError, StorePath};

/// Age at which the file of another node is removed. A running node has written a newer one by then, unless it has
/// nothing to report.
const REMOVED_AFTER: Duration = Duration::from_hours(1);

/// Without it, release 1.2.0 takes a file of last uses as evidence that a mirror has fetched content, and may evict pushed images.
const SUFFIX: &str = "-2";

/// A directory with a file for each node.
#[derive(Debug)]
pub struct NodeFiles {
    pub directory: StorePath,
    /// The most bytes of a file. A larger one counts as absent.
    pub limit: usize,
}

/// How to tell that the node of a file has left, so that the file may be removed.
#[derive(Debug, Clone, Copy)]
pub enum Departed<'a> {
    /// The node is not among these. Read them after listing the files, so that a node that has just joined is included.
    NotAmong(&'a Nodes),
    /// The node's file is over an hour old at this time, and the caller has merged it into its own file at this path.
    MergedInto(&'a StorePath, Timestamp),
}

impl NodeFiles {
    /// The name of the files of the node with this lease, without their number.
    pub fn lease_name(node: &Node) -> String {
        format!("{}-{}", node.epoch, node.joined.0)
    }

    /// A new name for a file that outlives its node.
    pub fn timed_name(now: Timestamp) -> String {
        format!("{}-{}{SUFFIX}", now.0, uuid::Uuid::new_v4().simple())
    }

    /// The latest file of each node, by its name without the number. `None` for a file that is gone or malformed.
    pub async fn read<T>(
        &self,
        store: &dyn Driver,
        files: &[StorePath],
        decode: fn(&[u8]) -> Option<T>,
    ) -> Result<BTreeMap<String, Option<T>>, StoreError> {
        let mut named: Vec<_> = files
            .iter()
            .filter_map(|it| parse(it).zip(Some(it)))
            .collect();
        named.sort_by_key(|(name, _)| std::cmp::Reverse(*name));
        named.dedup_by_key(|((node, _), _)| *node);
        let mut read = BTreeMap::new();
        for ((node, _), file) in named {
            let content = store.get_lenient(file, self.limit).await?;
            read.insert(node.to_owned(), content.and_then(|it| decode(&it)));
        }
        Ok(read)
    }

    pub async fn publish(
        &self,
        store: &dyn Driver,
        name: &str,
        content: Vec<u8>,
    ) -> Result<StorePath, StoreError> {
        let file = self.directory.join(name)?;
        store.put_one(&file, content.into()).await.map(|()| file)
    }
}

impl Departed<'_> {
    pub fn includes(self, file: &StorePath) -> bool {
        match self {
            Self::NotAmong(nodes) => parse(file).is_some_and(|(name, _)| {
                nodes.values().all(|it| NodeFiles::lease_name(it) != name)
            }),
            Self::MergedInto(own, now) => is_superseded(file, own, now),
        }
    }

    /// Removes those of the files whose nodes have departed.
    pub async fn remove(self, store: &dyn Driver, files: &[StorePath]) -> Result<(), StoreError> {
        for file in files {
            if self.includes(file) {
                store.remove_if_exists(file).await?;
            }
        }
        Ok(())
    }
}

fn parse(file: &StorePath) -> Option<(&str, u64)> {
    match file.name().rsplit_once('-')? {
        (node, number) if node.contains('-') => Some((node, number.parse().ok()?)),
        _ => Some((file.name(), 0)),
    }
}

/// Whether a node may remove another node's file, whose content its `own` file has. Only a newer file replaces another
/// one: so two nodes that do this at the same time cannot remove each other's.
pub(crate) fn is_superseded(file: &StorePath, own: &StorePath, now: Timestamp) -> bool {
    let written = |path: &StorePath| path.name().split_once('-')?.0.parse().ok().map(Timestamp);
    let times = written(file).zip(written(own));
    times.is_some_and(|(file, own)| file < own.min(now.minus(REMOVED_AFTER)))
}

#[cfg(test)]
mod tests {
    use roadstead_storage_driver::MemoryDriver;
    use roadstead_storage_driver::layout::own;

    use super::*;

    const FILES: NodeFiles = NodeFiles {
        directory: own::CUT_OFF_NODES,
        limit: 10,
    };

    #[tokio::test]
    async fn the_latest_files_are_read_and_those_of_departed_nodes_removed() {
        let store: &dyn Driver = &MemoryDriver::new();
        for name in [
            "7-1000-9",
            "7-1000-10",
            "8-2000",
            "9-toolargetoread-2",
            "other",
        ] {
            FILES.publish(store, name, name.into()).await.unwrap();
        }
        let files = store.list_paths(&FILES.directory).await.unwrap();
        let read = FILES
            .read(store, &files, |it| Some(it.len()))
            .await
            .unwrap();
        let expected = [
            ("7-1000", Some(9)),
            ("8-2000", Some(6)),
            ("9-toolargetoread", None),
        ];
        assert_eq!(
            read,
            BTreeMap::from(expected.map(|(node, it)| (node.to_owned(), it)))
        );

        let own = FILES.directory.join("8-2000").unwrap();
        let later = Timestamp(100).plus(REMOVED_AFTER);
        for (departed, left) in [
            (Departed::MergedInto(&own, Timestamp(100)), 5),
            (Departed::MergedInto(&own, later), 3),
            (Departed::NotAmong(&Nodes::new()), 1),
        ] {
            departed.remove(store, &files).await.unwrap();
            assert_eq!(
                store.list_paths(&FILES.directory).await.unwrap().len(),
                left
            );
        }
    }
}
