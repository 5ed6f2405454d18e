//! Compares the htpasswd files of a cluster's nodes. If they differ, a login that one node accepts fails at another,
//! and no node alone can tell why.
//!
//! An object in the storage has the fingerprint of one node's users, and the address of that node. Each node compares
//! its own users with it. The object is written only when the users change.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use roadstead_auth::HtpasswdFile;
use roadstead_metadata_client::Metadata;
use roadstead_storage_driver::Driver;
use roadstead_storage_driver::claim::IDLE_CHECK_INTERVAL;
use roadstead_storage_driver::layout::own;
use tokio::time::Instant;

const LONGEST: usize = 1024;

const EVERY: Duration = Duration::from_secs(10);

/// The number of differences in a row before a warning. Files are replaced on one node after the other, which may
/// take half a minute.
const WARN_AFTER: u32 = 4;

/// The data for the comparison.
pub(super) struct UserComparison {
    /// `auth.htpasswd.path` of this node.
    pub(super) file: PathBuf,
    /// The address of this node for gateways.
    pub(super) address: String,
    /// The id of the cluster, as a salt: fingerprints of two clusters cannot be compared.
    pub(super) cluster: String,
    pub(super) store: Arc<dyn Driver>,
    pub(super) metadata: Arc<dyn Metadata>,
}

/// The result of a comparison.
#[derive(Debug, PartialEq, Eq)]
enum Compared {
    Same,
    /// The object is of this node, or of a node that has left.
    Outdated,
    /// The node with this address has other users.
    Differs(String),
}

impl UserComparison {
    /// Compares until the node ends. Errors do not affect logins, so the next comparison follows as usual.
    pub(super) async fn compare(self, is_bucket: bool) {
        let (mut differences, mut agreed) = (0, None);
        loop {
            agreed = agreed.filter(|(_, at): &(String, Instant)| {
                is_bucket && at.elapsed() < IDLE_CHECK_INTERVAL
            });
            match self.find_difference(&mut agreed).await {
                Ok(Some(other)) => {
                    differences += 1;
                    if differences == WARN_AFTER {
                        tracing::warn!(
                            file = %self.file.display(), node = self.address, other,
                            "the htpasswd files of two nodes differ, so logins that one accepts fail at the other; give all nodes the same file"
                        );
                    }
                }
                Ok(None) => {
                    if differences >= WARN_AFTER {
                        tracing::info!(node = self.address, "the nodes have the same users again");
                    }
                    differences = 0;
                }
                Err(error) => tracing::debug!(%error, "could not compare the users of the nodes"),
            }
            tokio::time::sleep(EVERY).await;
        }
    }

    /// The address of a node with other users. `agreed` has the users of a recent comparison without a difference.
    async fn find_difference(
        &self,
        agreed: &mut Option<(String, Instant)>,
    ) -> Result<Option<String>> {
        let (file, salt) = (self.file.clone(), self.cluster.clone());
        let local = tokio::task::spawn_blocking(move || {
            HtpasswdFile::open(&file).map(|users| users.fingerprint(salt.as_bytes()))
        });
        let local = local.await??;
        if agreed.as_ref().is_some_and(|(users, _)| *users == local) {
            return Ok(None);
        }
        *agreed = None;
        let found = self.store.get_optional(&own::USERS, LONGEST).await?;
        let found = String::from_utf8_lossy(found.as_deref().unwrap_or_default());
        let view = self.metadata.cluster_view().await?;
        let is_member = |address: &str| view.nodes.values().any(|node| node.address == address);
        match compared(&found, &local, &self.address, is_member) {
            Compared::Same => {
                *agreed = Some((local, Instant::now()));
                Ok(None)
            }
            Compared::Differs(other) => Ok(Some(other)),
            Compared::Outdated => {
                let content = format!("{local} {}", self.address).into();
                self.store.put_one(&own::USERS, content).await?;
                Ok(None)
            }
        }
    }
}

/// Compares the object (`FINGERPRINT ADDRESS`) with the users of the node at `address`.
fn compared(found: &str, local: &str, address: &str, is_member: impl Fn(&str) -> bool) -> Compared {
    match found.split_once(' ') {
        Some((fingerprint, _)) if fingerprint == local => Compared::Same,
        Some((_, other)) if other != address && is_member(other) => {
            Compared::Differs(other.escape_debug().collect())
        }
        _ => Compared::Outdated,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_live_nodes_are_compared() {
        let is_member = |address: &str| address != "gone:5000";
        let compared = |found| compared(found, "f1", "a:5000", is_member);
        assert_eq!(compared("f1 b:5000"), Compared::Same);
        assert_eq!(
            compared("f2 b:5000"),
            Compared::Differs("b:5000".to_owned())
        );
        for outdated in ["", "f2", "f2 a:5000", "f2 gone:5000"] {
            assert_eq!(compared(outdated), Compared::Outdated, "{outdated}");
        }
    }
}
