//! The space that repositories take, and quotas for it. `usage/DESIGN.md` has the reasons.

mod breakdown;
mod counter;
pub(crate) mod quotas;

pub use breakdown::{FreedBytes, HeldBytes, SpaceReport};
pub use counter::UsageCounter;
pub use quotas::QuotaStatus;
pub(crate) use quotas::Quotas;
