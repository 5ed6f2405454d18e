//! Sites that pull from each other and from other registries; exports for air gaps.

mod archive;
mod backlog;
mod backups;
mod bounds;
pub(crate) mod certificates;
mod combinations;
mod copies;
mod corners;
mod deletions;
mod fail_back;
mod followed;
mod forgetting;
mod guides;
mod idle;
mod kept;
mod listing;
mod mishaps;
mod moves;
mod operators;
mod read_through;
mod returns;
mod rules;
pub(crate) mod sites;
mod soak;
mod standby;
mod tokens;
mod upgrades;
