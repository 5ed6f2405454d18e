//! Scripts that were written for an earlier release keep working.
//!
//! Each case gives ordinary input to commands, and compares their exit codes, JSON fields and table headers with the
//! recordings of the previous release. `tests/golden/README.md` says how to record a release.
//!
//! Recordings find a command by its situation and its text. Add new commands, but leave the existing ones as they are.

mod cluster;
mod facts;
mod help;
mod recording;
mod registry;
mod replication;
mod shell;
