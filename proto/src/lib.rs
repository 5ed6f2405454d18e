//! Messages between Roadstead's own processes: the only generated code.
//!
//! `ROADSTEAD_GENERATE=1 cargo test -p roadstead-proto` generates `generated/` from the `.proto` files. It is committed,
//! so that a build needs no generator; a test fails while the two differ.
//!
//! Field numbers of a released message never change; an incompatible change needs a new version of the package. Raft log
//! entries travel as opaque bytes with a version of their own.

/// The metadata service: raft between members, proposals and reads of nodes, and administration of the group.
#[expect(
    clippy::pedantic,
    clippy::clone_on_ref_ptr,
    clippy::allow_attributes_without_reason,
    clippy::allow_attributes,
    unused_qualifications,
    unused_results,
    reason = "generated"
)]
pub mod metadata {
    pub mod v1 {
        include!("generated/roadstead.metadata.v1.rs");
    }
}

/// Bytes of one message at most. Longer content is streamed.
pub const MESSAGE_BYTES: usize = 4 << 20;

/// The largest answer: the segments of an upload with the most chunks take 8 MB.
pub const ANSWER_BYTES: usize = 16 << 20;

/// Bytes of one message between members at most: a batch of log entries.
pub const PEER_MESSAGE_BYTES: usize = 64 << 20;
