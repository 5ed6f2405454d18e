//! Rules about tags, without I/O: which are immutable, and which are kept.

mod attachment;
mod doubt;
mod immutable;
mod leftovers;
mod patterns;
mod reason;
mod rules;
mod unmatched;

pub use attachment::{cosign_subject_of, is_attachment, subject_of};
pub use doubt::{DoubtCause, TimeDoubt, find_doubts};
pub use immutable::ImmutableTags;
pub use leftovers::LeftoverRules;
pub use patterns::ImagePatterns;
pub use reason::{KeepReason, RemoveReason, UnmetRule};
pub use rules::{Decision, DecisionTime, PushTime, RetentionRules, TaggedImage};
pub use unmatched::UnmatchedPatterns;
