//! The files with the pulls of manifests. Their names tell whether a merge is due.
//!
//! ```text
//! /roadstead/retention/pulls/<id>.<written>-<inuse>      merged: all pulls until then
//! /roadstead/retention/pulls/0.<id>-<inuse>              appended: the latest pulls of one node
//! ```
//! Both have the same content, and both times are in milliseconds. Names from 1.1.0 lack `written`, and those from 1.0.0
//! `inuse`, too. Appended files sort first, so a bucket lists them before the file that has replaced them.

use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, StoreError, StorePath};
use uuid::Uuid;

use crate::hold_period::HoldPeriod;
use crate::walk::files_in;

const APPENDED: &str = "0.";

/// The leader merges so many files, or fewer after this time. Readers then need few requests, and a large record is seldom rewritten.
const LEADER_MERGES: usize = 32;
const LEADER_MERGES_AFTER: Duration = Duration::from_hours(1);

/// Beyond these limits, no leader seems to run, as beside a read-only registry. The files still fit into one listing.
const ANY_NODE_MERGES: usize = 400;
const ANY_NODE_MERGES_AFTER: Duration = Duration::from_hours(24);

/// A listing of the files.
#[derive(Debug, PartialEq, Eq)]
pub struct PullFiles(pub(super) Vec<StorePath>);

impl PullFiles {
    pub async fn list(store: &dyn Driver) -> Result<Self, StoreError> {
        files_in(store, &own::PULL_TIMES).await.map(Self)
    }

    pub fn appended(&self) -> usize {
        self.0.iter().filter(|file| is_appended(file)).count()
    }

    pub fn has_merged(&self) -> bool {
        self.merged().next().is_some()
    }

    /// The `inuse` of a server with this setting. Unless the operator has written one, the longest stored period stays in force.
    pub fn period(&self, setting: HoldPeriod) -> HoldPeriod {
        match setting {
            HoldPeriod::AtLeast(least) => HoldPeriod::AtLeast(
                self.0
                    .iter()
                    .filter_map(period_of)
                    .fold(least, Duration::max),
            ),
            HoldPeriod::Stored | HoldPeriod::Written(_) => setting,
        }
    }

    /// Whether the leader should merge.
    pub fn is_merge_due(&self, now: Timestamp) -> bool {
        self.0.len() > LEADER_MERGES
            || (self.0.len() > 1 && !self.was_merged_within(LEADER_MERGES_AFTER, now))
    }

    /// Whether a node should not wait for the leader. That includes the first record, and a change of the period.
    pub fn is_merge_overdue(&self, setting: HoldPeriod, now: Timestamp) -> bool {
        let period = self.period(setting).duration();
        self.0.len() > ANY_NODE_MERGES
            || !self.was_merged_within(ANY_NODE_MERGES_AFTER, now)
            || self.merged().any(|file| period_of(file) != period)
    }

    fn merged(&self) -> impl Iterator<Item = &StorePath> {
        self.0.iter().filter(|file| !is_appended(file))
    }

    /// A time far in the future stems from a wrong clock, and does not count.
    fn was_merged_within(&self, time: Duration, now: Timestamp) -> bool {
        let recent = now.minus(time)..now.plus(time);
        self.merged()
            .filter_map(written)
            .any(|written| recent.contains(&written))
    }
}

pub(super) fn new_merged(in_use: HoldPeriod, now: Timestamp) -> Result<StorePath, StoreError> {
    with_period(format!("{}.{}", Uuid::new_v4().simple(), now.0), in_use)
}

pub(super) fn new_appended(in_use: HoldPeriod) -> Result<StorePath, StoreError> {
    with_period(format!("{APPENDED}{}", Uuid::new_v4().simple()), in_use)
}

fn with_period(name: String, in_use: HoldPeriod) -> Result<StorePath, StoreError> {
    let name = match in_use.duration() {
        Some(period) => format!("{name}-{}", period.as_millis()),
        None => name,
    };
    Ok(own::PULL_TIMES.join(&name)?)
}

pub(super) fn is_appended(file: &StorePath) -> bool {
    file.name().starts_with(APPENDED)
}

pub(super) fn period_of(file: &StorePath) -> Option<Duration> {
    let (_id, millis) = file.name().rsplit_once('-')?;
    millis.parse().ok().map(Duration::from_millis)
}

fn written(file: &StorePath) -> Option<Timestamp> {
    let (_id, rest) = file.name().split_once('.')?;
    rest.split('-').next()?.parse().ok().map(Timestamp)
}
