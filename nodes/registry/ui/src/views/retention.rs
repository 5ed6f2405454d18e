//! The decisions of retention, and the tags that it has removed.

use std::time::{Duration, SystemTime};

use askama::Template;
use roadstead_oci::Digest;

use super::query;
use crate::frame::Frame;

#[derive(Debug)]
pub struct DecisionRow {
    /// `team/app:v1`
    pub image: String,
    pub removes: bool,
    pub reason: String,
}

#[derive(Debug)]
pub struct RestorableRow {
    /// `team/app:v1`
    pub image: String,
    pub digest: Digest,
    pub until: SystemTime,
}

#[derive(Debug, Template)]
#[template(path = "retention.html")]
pub struct RetentionView<'a> {
    pub frame: &'a Frame,
    pub has_rules: bool,
    /// The doubtful settings that have switched retention off.
    pub problem: Option<String>,
    pub may_run: bool,
    /// Identifies the settings of this node: another one may receive the form.
    pub settings: String,
    pub warnings: Vec<String>,
    pub decisions: Vec<DecisionRow>,
    /// The next page begins after this repository and so many further tags.
    pub next: Option<(String, usize)>,
    /// Text that the names of the removed tags contain.
    pub filter: String,
    pub restorable: Vec<RestorableRow>,
    /// Also those beyond the rows.
    pub all_restorable: usize,
}

impl RetentionView<'_> {
    fn next_query(&self) -> Option<String> {
        let (after, from) = self.next.as_ref()?;
        Some(query(&[("after", after), ("from", &from.to_string())]))
    }
}

/// Asks for the confirmation of a run.
#[derive(Debug, Template)]
#[template(path = "retention-question.html")]
pub struct RetentionQuestion<'a> {
    pub frame: &'a Frame,
    pub all: usize,
    pub to_remove: usize,
    pub undo: Duration,
    pub settings: String,
    pub warnings: Vec<String>,
}
