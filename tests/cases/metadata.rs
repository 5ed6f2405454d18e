//! The metadata service as processes: acknowledged data survives killed and paused members and lost disks.

mod deaths;
pub(crate) mod group;
mod members;
mod outsiders;
mod sleep;
