//! A cold start: a node serves pulls before it has joined, because the metadata service has no quorum.
//!
//! The join would refuse a node with another storage or less protection than the cluster's. Here the
//! [records](super::start_records) of joined nodes take its place; in doubt, the node waits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use roadstead_config::Config;
use roadstead_content::SigningKeys;
use roadstead_metadata_client::{Metadata as _, RemoteMetadata, SigningSecrets};
use roadstead_storage_driver::Driver;
use roadstead_storage_driver::claim::{Claim, ClaimError};
use roadstead_storage_driver::layout::own;
use roadstead_util::system_clock;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::claiming::root_setting;
use super::recovery::RECOVERY;
use super::start_records::{
    AUTH, NO_AUTH, RecordKey, RecordName, SECRETS, SecretsCopy, TOKENS, decode_secrets,
};
use super::{MARK_BYTES, RETRY_INTERVAL};
use crate::storage::identity;

/// Longer than an election, or the timeouts for two members that hang; short enough to serve within 5 s of the start.
const QUORUM_WITHIN: Duration = Duration::from_secs(3);

/// As often as a joined node checks the claim on the storage.
const CLAIM_CHECK_INTERVAL: Duration = Duration::from_secs(10);

const NO_RECORDS: &str = "no node of this release has joined a cluster on this storage yet";

/// Watches for the loss of the quorum while a node joins.
#[derive(derive_more::Debug)]
#[debug("ColdStart")]
pub struct ColdStart {
    _watching: AbortOnDropHandle<()>,
    due: watch::Receiver<Option<ColdNode>>,
    pub(super) secrets: SecretsCopy,
}

/// The state of a node that serves before it has joined.
#[derive(Clone, derive_more::Debug)]
#[debug("ColdNode")]
pub struct ColdNode {
    config: Arc<Config>,
    remote: Arc<RemoteMetadata>,
    store: Arc<dyn Driver>,
    /// The id of the cluster, by the storage.
    pub cluster: String,
    /// `None` if this node cannot read the newest ones.
    secrets: Option<SigningSecrets>,
    /// The hashes of the access tokens, as the metadata service has them.
    pub token_hashes: Vec<[u8; 32]>,
    /// The ids of those that the remaining members know as revoked.
    pub revoked_tokens: BTreeSet<[u8; 16]>,
}

impl ColdStart {
    /// `first_check` is a running [`has_quorum`].
    pub(super) fn watch(
        config: &Config,
        remote: &Arc<RemoteMetadata>,
        store: &Arc<dyn Driver>,
        first_check: JoinHandle<bool>,
    ) -> Self {
        let node = ColdNode {
            config: Arc::new(config.clone()),
            remote: Arc::clone(remote),
            store: Arc::clone(store),
            cluster: String::new(),
            secrets: None,
            token_hashes: Vec::new(),
            revoked_tokens: BTreeSet::new(),
        };
        let (loaded, due) = watch::channel(None);
        let watching = tokio::spawn(async move {
            loaded.send_replace(Some(Box::pin(node.load_without_quorum(first_check)).await));
        });
        Self {
            _watching: AbortOnDropHandle::new(watching),
            due,
            secrets: SecretsCopy::default(),
        }
    }

    /// Returns when there is no quorum, and this node may serve pulls.
    pub async fn is_due(&mut self) {
        if self.due.wait_for(Option::is_some).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Gives the node the cluster's signing secrets. `None` before the cold start is due.
    pub fn begin(&self, keys: &SigningKeys) -> Option<ColdNode> {
        let node = self.due.borrow().clone()?;
        tracing::debug!(target: "recovery", "serving pulls before joining the cluster");
        tracing::warn!(
            cluster = node.cluster,
            "the metadata service has no quorum, or cannot be reached: serving pulls and refusing pushes until this node can join"
        );
        match &node.secrets {
            _ if SigningKeys::fixed_secret(&node.config.http).is_some() => {}
            Some(secrets) => self.secrets.restore(secrets, keys),
            None => tracing::warn!(
                "the storage has no copy of the cluster's signing secret that this node can decrypt: until it joins, its bearer \
                 tokens and sessions are valid here only; to avoid that, set http.secret on all nodes"
            ),
        }
        Some(node)
    }
}

pub(super) async fn has_quorum(remote: Arc<RemoteMetadata>) -> bool {
    let view = timeout(QUORUM_WITHIN, remote.cluster_view()).await;
    matches!(view, Ok(Ok(_)))
}

impl ColdNode {
    async fn load_without_quorum(mut self, first_check: JoinHandle<bool>) -> Self {
        let (checked, revoked) = tokio::join!(first_check, self.remote.revoked_tokens());
        self.revoked_tokens.extend(revoked);
        let (mut logged, mut is_reached) = (String::new(), checked.unwrap_or(true));
        loop {
            if !is_reached {
                let reason = match self.load().await {
                    Ok(()) => return self,
                    Err(reason) => format!("{reason:#}"),
                };
                if reason != logged {
                    tracing::warn!(
                        reason,
                        "this node serves no pulls until it reaches a quorum of the metadata service"
                    );
                    logged = reason;
                }
            }
            sleep(RETRY_INTERVAL).await;
            let check = has_quorum(Arc::clone(&self.remote));
            let (checked, revoked) = tokio::join!(check, self.remote.revoked_tokens());
            self.revoked_tokens.extend(revoked);
            is_reached = checked;
        }
    }

    /// Fails with the reason if this node may not serve.
    async fn load(&mut self) -> Result<()> {
        let (store, id_path) = (&*self.store, own::CLUSTER_ID);
        let (storage, cluster, names) = tokio::try_join!(
            identity::read(store),
            store.get_optional(&id_path, MARK_BYTES),
            RecordName::list(store)
        )?;
        self.cluster = String::from_utf8_lossy(&cluster.context(NO_RECORDS)?).into_owned();
        ensure!(
            storage.is_some(),
            "the storage has no file roadstead/store, so the cluster may have moved to another one"
        );

        let is_claimed = Claim::is_made_by(store, &self.cluster).await;
        ensure!(
            is_claimed.with_context(|| root_setting(&self.config.storage.driver))?,
            "a single registry may have served the storage since the cluster did"
        );
        let names: Vec<_> = names
            .into_iter()
            .filter(|it| it.cluster == self.cluster)
            .collect();
        check_auth(&names, self.config.auth.kind())?;

        let keys = RecordKey::all_of(&self.config).await?;
        let readable = |kind: &str| {
            let of_kind = names.iter().filter(|name| name.kind == kind);
            let with_keys = of_kind
                .filter_map(|name| Some((name, keys.iter().find(|key| key.id == name.last)?)));
            with_keys.max_by_key(|(name, _)| name.version)
        };
        self.secrets = match readable(SECRETS) {
            // A node with a mistyped secret would serve, and never join.
            None if RecordKey::is_shared(&self.config) => {
                bail!("cluster.secret is not that of the nodes that have joined on this storage")
            }
            // An earlier secret may have been replaced because it leaked.
            Some((name, key)) if Some(name.version) == newest(&names, SECRETS) => {
                let content = key.read(store, name).await?;
                content.and_then(|it| decode_secrets(&it, system_clock()()))
            }
            _ => None,
        };
        if let Some((name, key)) = readable(TOKENS) {
            let content = key.read(store, name).await?.unwrap_or_default();
            self.token_hashes = content.as_chunks().0.to_vec();
        }
        Ok(())
    }

    /// Returns when another server has claimed the storage. With a quorum, the join decides that.
    pub async fn until_storage_is_taken(&self) -> anyhow::Error {
        loop {
            sleep(CLAIM_CHECK_INTERVAL).await;
            if let Err(taken) = Claim::is_made_by(&*self.store, &self.cluster).await
                && matches!(&taken, ClaimError::InUse { host } if host != RECOVERY)
                && !has_quorum(Arc::clone(&self.remote)).await
            {
                return anyhow::Error::new(taken)
                    .context(root_setting(&self.config.storage.driver));
            }
        }
    }
}

fn newest(names: &[RecordName], kind: &str) -> Option<u64> {
    let of_kind = names.iter().filter(|name| name.kind == kind);
    of_kind.map(|name| name.version).max()
}

/// A node may have `auth` in an open cluster, and otherwise needs the cluster's kind.
fn check_auth(names: &[RecordName], own: &str) -> Result<()> {
    let version = newest(names, AUTH).context(NO_RECORDS)?;
    let mut current = names
        .iter()
        .filter(|it| it.kind == AUTH && it.version == version);
    match current.find(|it| it.last != own && it.last != NO_AUTH) {
        Some(other) => bail!(
            "auth: the cluster has {}, but this node has {own}",
            other.last
        ),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_needs_the_auth_of_the_latest_record() {
        let allows = |records: &[(u64, &str)], own: &str| {
            let names = records
                .iter()
                .map(|(epoch, kind)| RecordName::new(AUTH, "c", *epoch, kind));
            check_auth(&names.collect::<Vec<_>>(), own).is_ok()
        };
        let switched_on = [(10, "htpasswd"), (9, "none")];
        assert!(allows(&switched_on, "htpasswd"));
        for own in ["none", "silly", "token"] {
            assert!(!allows(&switched_on, own), "{own}");
        }
        let switched_off = [(9, "htpasswd"), (10, "none")];
        assert!(allows(&switched_off, "none") && allows(&switched_off, "token"));
        assert!(!allows(&[], "none") && !allows(&[], "htpasswd"));
    }
}
