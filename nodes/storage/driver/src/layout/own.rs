//! Roadstead's own records in the store. The module that writes a record describes its format.
//!
//! Drivers stage files in `/roadstead/tmp`, `/roadstead/uploads` and `/roadstead/epochs`.

use crate::StorePath;

/// The directory of all records.
pub const ROOT: StorePath = StorePath::literal("/roadstead");

// Servers and clusters

/// The addresses of the nodes with a lease, for a node that reaches no member.
pub const NODE_ADDRESSES: StorePath = StorePath::literal("/roadstead/nodes");
/// The reports of nodes that reach no member of the metadata service.
pub const CUT_OFF_NODES: StorePath = StorePath::literal("/roadstead/cut-off");
/// When the jobs of a cluster last ran.
pub const SCHEDULE: StorePath = StorePath::literal("/roadstead/schedule");
/// The claim of the single server.
pub const SERVER: StorePath = StorePath::literal("/roadstead/server");
/// Flags that tell whether a process has removed content without a claim.
pub const UNCLAIMED_REMOVALS: StorePath = StorePath::literal("/roadstead/removals");
/// Liveness probes to the owner of the claim, and wake-up files.
pub const LIVENESS_PROBES: StorePath = StorePath::literal("/roadstead/questions");
/// Written to read the store's clock.
pub const CLOCK: StorePath = StorePath::literal("/roadstead/clock");
/// The id of the storage.
pub const STORE_ID: StorePath = StorePath::literal("/roadstead/store");
/// Its content while a restore fills the storage.
pub const UNFINISHED_RESTORE: &str = "unfinished-restore";
/// The id of the cluster that serves the storage.
pub const CLUSTER_ID: StorePath = StorePath::literal("/roadstead/cluster");
/// A flag while `roadstead cluster recover` runs: nodes without a quorum give up the claim.
pub const RECOVERY: StorePath = StorePath::literal("/roadstead/recovery");
/// Proofs that a joining node has the cluster's storage.
pub const JOINS: StorePath = StorePath::literal("/roadstead/joins");
/// The state that a node needs to serve pulls before it has joined.
pub const COLD_START: StorePath = StorePath::literal("/roadstead/cold-start");
/// A copy of the cluster's encrypted ACME state, for processes that start without the metadata service.
pub const CERTIFICATES: StorePath = StorePath::literal("/roadstead/certificates");
/// Objects that test a bucket's fences.
pub const FENCE_PROBES: StorePath = StorePath::literal("/roadstead/fence");
/// Objects that test a bucket's conditional writes.
pub const CREATE_PROBES: StorePath = StorePath::literal("/roadstead/created");
/// Objects that try the operations of a push, at the start and for `roadstead check --connect`.
pub const CHECKS: StorePath = StorePath::literal("/roadstead/checks");
/// Locks for the creation of immutable tags.
pub const TAG_LOCKS: StorePath = StorePath::literal("/roadstead/immutable");

// Tags

/// The history of tags, by repository.
pub const JOURNAL: StorePath = StorePath::literal("/roadstead/journal");
/// The records of changes that have begun, until the history has them.
pub const INTENTS: StorePath = StorePath::literal("/roadstead/intents");
/// Flags of the changes whose first attempt may still reach the bucket.
pub const REPETITIONS: StorePath = StorePath::literal("/roadstead/repetitions");
/// Flags of the deletions that are running in the web UI.
pub const DELETIONS: StorePath = StorePath::literal("/roadstead/deletions");
/// The sealed results of the web UI's forms, by day.
pub const FORMS: StorePath = StorePath::literal("/roadstead/forms");

// Blocked images

/// Flags for the blobs of blocked images that a client has pushed again.
pub const WITHHELD_PUSHES: StorePath = StorePath::literal("/roadstead/withheld-pushes");

// Quotas

/// The last count of the quotas, and the changes since.
pub const QUOTAS: StorePath = StorePath::literal("/roadstead/quotas");

// Referrers

/// The subjects of manifests, by repository.
pub const REFERRERS: StorePath = StorePath::literal("/roadstead/referrers");

// Logins

/// Access tokens, their revocations, and facts about their owners.
pub const TOKENS: StorePath = StorePath::literal("/roadstead/tokens");
/// Marks that reveal a restored copy of the access tokens.
pub const TOKEN_MARKS: StorePath = StorePath::literal("/roadstead/tokens/marks");
/// Ended sessions of the web UI.
pub const LOGOUTS: StorePath = StorePath::literal("/roadstead/logouts");

// Notifications

/// Copies of undelivered events, until a node has delivered them.
pub const EVENTS: StorePath = StorePath::literal("/roadstead/events");

// Garbage collection

/// Requested collections, with the objects that they cover.
pub const COLLECTION: StorePath = StorePath::literal("/roadstead/collection");
/// The objects of a large collection.
pub const CONDEMNED: StorePath = StorePath::literal("/roadstead/condemned");
/// The directory of the files below.
pub const COLLECT: StorePath = StorePath::literal("/roadstead/collect");
/// A command's request, until its response is complete.
pub const COLLECT_REQUEST: StorePath = StorePath::literal("/roadstead/collect/asked");
/// A request to cancel the collection.
pub const COLLECT_CANCEL: StorePath = StorePath::literal("/roadstead/collect/cancel");
/// The pages of responses.
pub const COLLECT_RESPONSES: StorePath = StorePath::literal("/roadstead/collect/said");

// Verification

/// Records of damaged content, and its quarantined bytes.
pub const DAMAGED: StorePath = StorePath::literal("/roadstead/damaged");
/// Changes whenever registries have to read [`DAMAGED`] again.
pub const DAMAGE_CHANGE: StorePath = StorePath::literal("/roadstead/collect/damaged");
/// The number of broken references at the last verification.
pub const VERIFY_BROKEN: StorePath = StorePath::literal("/roadstead/verify/broken");
/// The position of the command's unfinished check of all content.
pub const VERIFY_COMMAND: StorePath = StorePath::literal("/roadstead/verify/command");
/// The same for the scheduled check.
pub const VERIFY_SCHEDULE: StorePath = StorePath::literal("/roadstead/verify/schedule");
/// The last scheduled verification.
pub const VERIFY_RUN: StorePath = StorePath::literal("/roadstead/verify/run");
/// The repositories in which the last search has found missing tags.
pub const MISSING_TAGS: StorePath = StorePath::literal("/roadstead/verify/missing");

// Backups

/// When the backups from which this storage stems began and ended.
pub const BACKUPS: StorePath = StorePath::literal("/roadstead/backups");
/// In the target of backups: the links and records of each backup that it keeps.
pub const SNAPSHOTS: StorePath = StorePath::literal("/roadstead/snapshots");
/// Shows that `roadstead backup` has made this storage, and may remove its files.
pub const BACKUP_MARK: StorePath = StorePath::literal("/roadstead/snapshots/mark");

// Retention

/// The rules of the last run, and how much the last runs removed.
pub const RETENTION_STATE: StorePath = StorePath::literal("/roadstead/retention/state");
/// Doubtful push times that an operator has confirmed.
pub const RETENTION_DOUBTS: StorePath = StorePath::literal("/roadstead/retention/doubts");
/// The fingerprint of each node's settings.
pub const RETENTION_NODES: StorePath = StorePath::literal("/roadstead/retention/nodes");
/// The last pulls of manifests.
pub const PULL_TIMES: StorePath = StorePath::literal("/roadstead/retention/pulls");
/// Gets a new content when earlier pulls have ceased to protect an image, so that all processes save repeated ones.
pub const VOIDED_PULLS: StorePath = StorePath::literal("/roadstead/retention/voided");
/// The periods of undo with which a server has last started.
pub const UNDO_PERIODS: StorePath = StorePath::literal("/roadstead/retention/undo");
/// The undo lists of earlier releases, until they are migrated.
pub const REMOVED_TAGS: StorePath = StorePath::literal("/roadstead/retention/removed");
/// Restored tags, by repository.
pub const RESTORED_TAGS: StorePath = StorePath::literal("/roadstead/retention/restored");
/// Names the witness, and the period in which the storage was last copied.
pub const STORE_COPY: StorePath = StorePath::literal("/roadstead/retention/copy");
/// Files that are written once, so that a new time reveals a copy.
pub const COPY_WITNESSES: StorePath = StorePath::literal("/roadstead/retention/witness");

// Mirrors

/// What the mirrors fetched, by repository.
pub const MIRROR_FETCHED: StorePath = StorePath::literal("/roadstead/mirror/fetched");
/// Claims of nodes on running downloads.
pub const MIRROR_CLAIMS: StorePath = StorePath::literal("/roadstead/mirror/claims");
/// Repositories that the upstream serves without a login.
pub const MIRROR_PUBLIC: StorePath = StorePath::literal("/roadstead/mirror/public");
/// Mirrors that have had a login.
pub const MIRROR_LOGINS: StorePath = StorePath::literal("/roadstead/mirror/logins");
/// Pinned images.
pub const MIRROR_PINS: StorePath = StorePath::literal("/roadstead/mirror/pins");
/// Tags whose move upstream is held back.
pub const MIRROR_WAITING: StorePath = StorePath::literal("/roadstead/mirror/waiting");
/// Evicted content that awaits the collection.
pub const MIRROR_EVICTED: StorePath = StorePath::literal("/roadstead/mirror/evicted");
/// Each node's report of sizes and traffic.
pub const MIRROR_SIZES: StorePath = StorePath::literal("/roadstead/mirror/sizes");
/// Each node's report of last pulls.
pub const MIRROR_USES: StorePath = StorePath::literal("/roadstead/mirror/uses");

// Replication

/// The records of tags and untagged manifests, with their versions.
pub const REPLICATION_LOG: StorePath = StorePath::literal("/roadstead/replication/log");
/// The batches of the journal, also without replication.
pub const REPLICATION_PENDING: StorePath = StorePath::literal("/roadstead/replication/notes");
/// Digests that were read through from a peer, until their images are stored.
pub const REPLICATION_WANTED: StorePath = StorePath::literal("/roadstead/replication/wanted");
/// Blobs that clients have deleted, and that are not read through from a peer.
pub const DELETED_BLOBS: StorePath = StorePath::literal("/roadstead/replication/deleted-blobs");
/// In a bucket: changes when there may be new batches, wanted digests or pull times.
pub const REPLICATION_ACTIVITY: StorePath = StorePath::literal("/roadstead/replication/activity");
/// For each peer, the loss that the last `replication verify` has found.
pub const REPLICATION_LOSSES: StorePath = StorePath::literal("/roadstead/replication/losses");
/// The lag, failures and conflicts of each peer.
pub const REPLICATION_STATUS: StorePath = StorePath::literal("/roadstead/replication/status");

/// Begins the staging key of the few bytes that test whether the storage takes writes.
pub const WRITE_TRIAL: &str = "trial";
