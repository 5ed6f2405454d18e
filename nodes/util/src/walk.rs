//! A walk through a graph whose nodes have to be read.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use crate::side_by_side::{ITEMS_AT_ONCE, run_side_by_side};

/// Reads that are prepared together, which bounds the memory for an index with very many entries.
const PREPARED: usize = 256;

/// Reads the root and all below it, each once, and those of one depth side by side: `read` returns a result and the children.
/// Each result comes after those of its children.
pub async fn walk_children_first<K, T, E, F>(root: &K, read: impl Fn(K) -> F) -> Result<Vec<T>, E>
where
    K: Clone + Eq + Hash,
    F: Future<Output = Result<(T, Vec<K>), E>>,
{
    let mut nodes = HashMap::new();
    let mut seen = HashSet::from([root.clone()]);
    let mut unread = vec![root.clone()];
    while !unread.is_empty() {
        let keys = unread.split_off(unread.len().saturating_sub(PREPARED));
        let reads: Vec<F> = keys.iter().cloned().map(&read).collect();
        let results = run_side_by_side(ITEMS_AT_ONCE, reads.into_iter()).await?;

        for (key, (result, children)) in keys.into_iter().zip(results) {
            let new = children.iter().filter(|child| seen.insert(K::clone(child)));
            unread.extend(new.cloned());
            nodes.insert(key, (result, children));
        }
    }
    Ok(children_first(root, nodes))
}

fn children_first<K: Eq + Hash, T>(root: &K, mut nodes: HashMap<K, (T, Vec<K>)>) -> Vec<T> {
    let mut ordered = Vec::new();
    let mut path = Vec::from_iter(nodes.remove(root));
    while let Some((result, mut children)) = path.pop() {
        let Some(child) = children.pop() else {
            ordered.push(result);
            continue;
        };
        path.push((result, children));
        path.extend(nodes.remove(&child));
    }
    ordered
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_depth_takes_one_round_and_shared_children_come_once() {
        let round = Duration::from_secs(1);
        let read = |node: u8| async move {
            sleep(round).await;
            let children = match node {
                0 => vec![1, 2, 3],
                1 | 3 => vec![2, 4],
                _ => Vec::new(),
            };
            Ok::<_, ()>((node, children))
        };

        let began = Instant::now();
        assert_eq!(walk_children_first(&0, read).await, Ok(vec![4, 2, 3, 1, 0]));
        assert_eq!(began.elapsed(), 3 * round);
    }
}
