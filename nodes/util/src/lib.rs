//! Small mechanisms that several crates need, one of each.

mod backoff;
mod buffers;
mod bytes;
mod clock;
mod database;
mod error_chain;
mod fingerprint;
mod forward_writes;
mod in_place;
mod keyed_locks;
mod live;
mod log_context;
mod loopback;
mod masking;
mod pending_writes;
mod permissions;
mod plural;
mod problems;
mod refreshed;
mod release;
mod reserve;
mod side_by_side;
mod single_flight;
mod size;
mod split;
mod supervisor;
mod time_format;
mod time_scale;
mod user;
mod walk;
mod worker;

pub use backoff::{Backoff, jitter};
pub use buffers::{BUFFERS, BufferBudget, LargeBuffers, Reservation, SMALL_BUFFER, UNRESERVED};
pub use bytes::{hex, random_bytes};
pub use clock::{
    Clock, TimeSource, from_unix_seconds, millis, since_epoch, system_clock, unix_seconds,
};
pub use database::{open_database, open_private};
pub use error_chain::error_chain;
pub use fingerprint::fingerprint;
pub use in_place::pin_in_place;
pub use keyed_locks::{KeyedLock, KeyedLocks};
pub use live::{Derived, Live};
pub use log_context::LogContext;
pub use loopback::is_loopback_host;
pub use masking::{MASK, mask_tokens};
pub use pending_writes::{PendingWrite, PendingWrites};
pub use permissions::{permission_remedy, with_permission_remedy};
pub use plural::counted;
pub use problems::{Alarm, Problem, Problems, Severity};
pub use refreshed::{Freshness, Reading, Refreshed};
pub use release::{OLDEST_PEER, OutdatedProcess, Release, is_outdated};
pub use reserve::{Reserve, is_disk_full};
pub use side_by_side::{
    ITEMS_AT_ONCE, OrderedOutput, OutputSection, REQUESTS_AT_ONCE, run_side_by_side,
};
pub use single_flight::{Flight, SingleFlight};
pub use size::format_size;
pub use split::split_at_last;
pub use supervisor::{FailureStreak, Supervisor, spawn_worker};
pub use time_format::{Age, TimeFormat, day_in_words, format_seconds, parse_time};
pub use time_scale::{scaled, shorten_times};
pub use user::{root_acts_as_other_user, user_name};
pub use walk::walk_children_first;
pub use worker::Worker;
