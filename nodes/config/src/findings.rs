//! Collects all that is wrong with a configuration while it is read.

use std::collections::HashSet;

use crate::mistake::{Mistake, ValueOrigin, Warning};
use crate::suspect::SuspectSetting;

/// The mistakes and warnings so far.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) mistakes: Vec<Mistake>,
    pub(crate) warnings: Vec<Warning>,
    pub(crate) suspects: Vec<SuspectSetting>,
    /// Access rules outside `access`: mistakes, if the configuration has no others.
    pub(crate) lost_access: Vec<Mistake>,
    /// Settings that were meant as a protection, with its key. The reason is empty if they stand at that key.
    pub(crate) protections: Vec<(String, Mistake)>,
    /// Keys that name a file, with their values.
    pub(crate) files: Vec<(String, String)>,
    /// Keys that are no settings, and not meant as such: they define anchors.
    pub(crate) anchor_holders: HashSet<String>,
}

impl Findings {
    pub(crate) fn warning(&mut self, key: &str, origin: &ValueOrigin, text: impl Into<String>) {
        self.warnings.push(Warning::Adjusted {
            key: key.to_owned(),
            origin: origin.clone(),
            text: text.into(),
        });
    }
}
