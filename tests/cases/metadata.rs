//! The metadata service as processes: acknowledged data survives killed and paused members and lost disks.

mod deaths;
mod disks;
pub(crate) mod group;
mod members;
mod moves;
mod outsiders;
mod sleep;
