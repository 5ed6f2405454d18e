//! Finds damage in a store, and records it so that no registry serves it as good.
//!
//! - [`DamageRecords`] knows the content that does not match its digest, and examines suspects.
//! - [`StoreVerifier`] checks a whole store, and names the affected images and the [`Repair`]s.
//!
//! This crate writes only below `/roadstead`. It knows no requests and no nodes: `nodes/registry/content/src/backend/damage.rs`
//! denies and replaces content, and carries out repairs.

mod content;
mod files;
mod finding;
mod records;
mod sizes;
mod tags;
mod verifier;

pub use files::{HashProgress, ScheduledRun};
pub use finding::{DamageKind, Finding, Ownership, Repair};
pub use records::{ContentState, DamageRecords, KNOWN_WITHIN, REFRESH_INTERVAL};
pub use tags::intended_target;
pub use verifier::{ContentCheck, StoreVerifier, VerifyError, VerifyReport};

#[cfg(test)]
mod tests;
