//! Rules about tags: immutable ones, retention, and quotas.

mod attachments;
mod immutable;
mod in_use;
mod limits;
mod periods;
mod pulls;
pub(crate) mod quotas;
mod reload;
pub(crate) mod runs;
mod settings;
mod signature_repository;
mod times;
mod unmatched;
pub(crate) mod untagged;
