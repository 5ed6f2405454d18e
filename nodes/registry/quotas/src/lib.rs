//! The space that repositories take, and quotas for it.

mod breakdown;
mod counter;
mod quotas;
mod reference_uploads;

pub use breakdown::{FreedBytes, HeldBytes, SpaceReport};
pub use counter::UsageCounter;
pub use quotas::{Leadership, QuotaStatus, Quotas, SpaceReservation};
pub use reference_uploads::{ReferenceUpload, reference_uploads, unfinished_bytes};
