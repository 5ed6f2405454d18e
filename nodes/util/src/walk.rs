//! A walk through a graph whose nodes are read one by one.

use std::collections::HashSet;
use std::hash::Hash;

/// Reads the root and all below it, each once: `read` returns a result and the children. Each result comes after those
/// of its children.
pub async fn walk_children_first<K, T, E, F>(root: &K, read: impl Fn(K) -> F) -> Result<Vec<T>, E>
where
    K: Clone + Eq + Hash,
    F: Future<Output = Result<(T, Vec<K>), E>>,
{
    let (mut found, mut seen) = (Vec::new(), HashSet::from([root.clone()]));
    let mut path = vec![read(root.clone()).await?];
    while let Some((result, mut children)) = path.pop() {
        let Some(child) = children.pop() else {
            found.push(result);
            continue;
        };
        path.push((result, children));
        if seen.insert(child.clone()) {
            path.push(read(child).await?);
        }
    }
    Ok(found)
}
