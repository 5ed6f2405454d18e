//! Rules about tags, without I/O: which are immutable, and which are kept.

mod attachment;
mod immutable;
mod in_use;
mod leftovers;
mod patterns;
mod reason;
mod rules;
mod unmatched;
mod unreliable_time;

pub use attachment::{cosign_subject_of, is_attachment, subject_of};
pub use immutable::ImmutableTags;
pub use in_use::InUseRules;
pub use leftovers::LeftoverRules;
pub use patterns::ImagePatterns;
pub use reason::{KeepReason, RemoveReason, UnmetRule};
pub use rules::{Decision, DecisionTime, PushTime, RetentionRules, TaggedImage};
pub use unmatched::UnmatchedPatterns;
pub use unreliable_time::{UnreliableCause, UnreliableTime, find_unreliable_times};
