//! Constructs the [`Backend`], and attaches the parts that only a server has.

use std::sync::Arc;

use roadstead_cache::{Cache, TrustedWhile};
use roadstead_config::Config;
use roadstead_disk_cache::DiskCache;
use roadstead_images::Slots;
use roadstead_journal::Journal;
use roadstead_metadata_client::{
    AuthStatus, BootClock, Lease, Metadata, SINGLE_NODE_EPOCH, Unavailable,
};
use roadstead_redirects::Redirects;
use roadstead_repository::mirror_scope;
use roadstead_sharing::SharedReads;
use roadstead_storage_driver::claim::Wakeup;
use roadstead_storage_driver::{Driver, Optional as _};
use roadstead_storage_state::StorageState;
use roadstead_tag_rules::ImmutableTags;
use roadstead_util::{BUFFERS, Live, Problems};
use roadstead_webhooks::Notifier;
use tokio_util::task::TaskTracker;

use super::{Backend, Caches, ContentRules, NodeHealth, damage};
use crate::blocklist::Blocklist;
use crate::collection_tracker::CollectionTracker;
use crate::keys::SigningKeys;

/// The parts from which [`Backend::open`] derives all others.
#[derive(derive_more::Debug)]
#[debug("BackendParts({store:?})")]
pub struct BackendParts {
    pub store: Arc<dyn Driver>,
    pub metadata: Arc<dyn Metadata>,
    pub config: Config,
    pub cache: Cache,
}

/// Whether a process shares its store with other nodes.
#[derive(Debug)]
pub enum BackendRole {
    /// The process is alone on its store.
    SingleRegistry,
    /// A node that has yet to join its cluster, with the clock that times its lease.
    Node(BootClock),
}

impl Backend {
    /// Opens the backend. For a node, this asks neither the metadata service nor the storage, and cannot fail.
    pub async fn open(parts: BackendParts, role: BackendRole) -> Result<Self, Unavailable> {
        if let BackendRole::Node(clock) = role {
            return Ok(Self::of_node(parts, clock));
        }

        let keys = match SigningKeys::fixed_secret(&parts.config.http) {
            Some(secret) => SigningKeys::new(secret.expose().as_bytes()),
            None => SigningKeys::adopt(&*parts.metadata).await?,
        };

        if !parts.config.storage.read_only {
            let begun = parts.store.begin_epoch(SINGLE_NODE_EPOCH).await;
            begun.unless_refused().map_err(Unavailable::because)?;
        }
        Ok(Self::build(parts, keys))
    }

    /// Without `http.secret`, a node signs with a secret of its own until its keys are updated.
    fn of_node(parts: BackendParts, clock: BootClock) -> Self {
        let secret = match SigningKeys::fixed_secret(&parts.config.http) {
            Some(secret) => secret.expose().as_bytes(),
            None => &crate::upload_token::random::<32>(),
        };
        let keys = SigningKeys::on(Arc::clone(&clock), secret);

        let backend = Self::build(parts, keys);
        // Signs with `http.previoussecret` until the cluster switches: other nodes may not have the new secret yet.
        backend.keys.sign_with_previous(true);
        backend.with_lease(Lease::pending(clock))
    }

    fn build(parts: BackendParts, keys: SigningKeys) -> Self {
        let BackendParts {
            store,
            metadata,
            config,
            cache,
        } = parts;

        let config = Arc::new(config);
        let policy = Live::<Config>::new(Arc::clone(&config));
        let storage = StorageState::new(store, config.storage.read_only);
        let store = Arc::clone(&storage.store);

        let reads = if store.kind().is_bucket() {
            SharedReads::new(Arc::clone(&store), &BUFFERS)
        } else {
            SharedReads::direct(Arc::clone(&store))
        };

        Self {
            journal: Journal::new(Arc::clone(&store)).for_writing(&policy, metadata.clock()),
            collection: CollectionTracker::new(
                Arc::clone(&store),
                Arc::clone(&metadata),
                cache.clone(),
            ),
            health: NodeHealth {
                damage: damage::records(&store, &config, &cache, &reads),
                problems: Problems::current(),
                auth_status: AuthStatus::default(),
            },
            rules: ContentRules {
                blocked: Arc::new(Blocklist::new(&config.blocked)),
                immutable: Arc::new(policy.derive(|config| ImmutableTags::new(&config.immutable))),
                mirrored: Arc::new(mirror_scope(&config)),
            },
            caches: Caches {
                reads,
                lookups: cache,
                disk: DiskCache::default(),
            },
            keys: keys.with_previous(&config.http),
            store,
            metadata,
            config,
            policy,
            lease: Lease::unlimited(),
            listeners: Arc::default(),
            notifier: None,
            background: TaskTracker::new(),
            slots: Arc::new(Slots::new()),
            redirects: Redirects::default(),
            wakeup: Wakeup::default(),
            storage,
        }
    }

    /// The backend of one of several nodes that serve the same store: it writes only while it holds this lease.
    #[must_use]
    pub fn with_lease(mut self, lease: Lease) -> Self {
        let held = lease.clone();
        let holds = move || held.is_held();
        self.caches.lookups.trust_while(TrustedWhile::new(holds));
        self.storage.lease = lease.clone();
        Self { lease, ..self }
    }
}

/// A server attaches these parts while it starts. Clones that were made earlier do not get them.
impl Backend {
    pub fn set_wakeup(&mut self, wakeup: Wakeup) {
        self.wakeup = wakeup;
    }

    pub fn set_disk_cache(&mut self, disk: DiskCache) {
        self.caches.disk = disk;
    }

    pub fn set_redirects(&mut self, redirects: Redirects) {
        self.redirects = redirects;
    }

    pub fn set_notifier(&mut self, notifier: Option<Notifier>) {
        self.notifier = notifier;
    }
}
