//! The HTTP API of the OCI distribution specification: what clients may rely on.
//!
//! | promise | tests |
//! |---|---|
//! | every route exists, and `/v2/` identifies the registry | [`base`], [`methods`] |
//! | valid names, tags and digests | [`nonsense`] |
//! | manifests are served byte for byte | [`pull`] |
//! | blobs are served whole and in ranges | [`pull`], [`conditional`] |
//! | manifest validation | [`manifests`], [`references`], [`shapes`] |
//! | blob uploads in one request or two | [`push`] |
//! | chunked blob uploads | [`chunks`], [`order`] |
//! | SHA-256 and SHA-512 digests | [`digests`] |
//! | cross-repository mounts | [`mount`] |
//! | tags, and paginated lists | [`tags`], [`catalog`] |
//! | referrers | [`referrers`], [`fallback`] |
//! | deletions are visible at once | [`deletion`] |
//! | errors | [`errors`], [`nonsense`], [`strange`], [`json`], [`wire`], [`random`] |
//! | unused optional features | [`base`] |
//!
//! Features that the registry does not use are tested by their absence: `OCI-Chunk-Min-Length` (chunks have no minimum
//! size), `OCI-Namespace` (`ns` is ignored), status 429 (clients are not throttled), `Warning` headers, and redirects
//! for content on a filesystem. The expiry of unfinished uploads is not tested here, because the first purge starts at
//! a random minute.

mod accept;
mod base;
mod catalog;
mod chunks;
mod conditional;
mod deletion;
mod digests;
mod errors;
mod fallback;
mod json;
mod location;
mod manifests;
mod methods;
mod mount;
mod nonsense;
mod order;
mod pull;
mod push;
mod random;
mod references;
mod referrers;
mod shapes;
mod steps;
mod strange;
mod tags;
mod wire;
