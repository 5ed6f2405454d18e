//! Restorations: a page that asks before a tag moves, and one that names what has not returned.

use askama::Template;
use roadstead_admin::{RestoredImage, TagSelection};
use roadstead_oci::{Digest, Name, Tag};

use crate::format;
use crate::frame::Frame;

/// Tags and images that the page names.
const NAMED: usize = 250;

/// Asks before a restoration takes a tag from its present image.
#[derive(Debug, Template)]
#[template(path = "restore-question.html")]
pub(crate) struct RestoreQuestion<'a> {
    pub frame: &'a Frame,
    pub name: &'a Name,
    pub tag: &'a Tag,
    pub present: &'a Digest,
    pub restored: &'a Digest,
}

#[derive(Debug, Default)]
pub(crate) struct RestorationReport {
    /// The number of tags and untagged images that have returned.
    pub restored: usize,
    /// The first of those that have not.
    omissions: Vec<Omission>,
    unnamed: usize,
    /// As a sentence. A tag that keeps a newer image is no failure.
    pub first_failure: Option<String>,
}

#[derive(Debug)]
struct Omission {
    image: String,
    reason: String,
}

impl RestorationReport {
    pub(crate) fn add(&mut self, image: &RestoredImage) {
        let Some(error) = &image.error else {
            self.restored += 1;
            return;
        };

        let line = || format::plain(&image.line(false));
        self.first_failure.get_or_insert_with(line);
        let name = image.tag.clone();
        self.omit(name.unwrap_or_else(|| format::short(&image.digest)), error);
    }

    pub(crate) fn add_skipped(&mut self, skipped: &TagSelection, reason: &str) {
        let tag = skipped.tag.as_ref();
        self.omit(tag.map_or_default(ToString::to_string), reason);
    }

    fn omit(&mut self, image: String, reason: &str) {
        if self.omissions.len() == NAMED {
            self.unnamed += 1;
            return;
        }
        self.omissions.push(Omission {
            image,
            reason: format::plain(reason),
        });
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.omissions.is_empty()
    }
}

#[derive(Debug, Template)]
#[template(path = "restored.html")]
pub(crate) struct RestorationView<'a> {
    pub frame: &'a Frame,
    pub report: &'a RestorationReport,
}

impl RestorationView<'_> {
    fn title(&self) -> String {
        let report = self.report;
        if report.restored == 0 {
            return "Not restored".to_owned();
        }

        let all = report.restored + report.omissions.len() + report.unnamed;
        let restored = format::number(report.restored);
        format!(
            "Restored {restored} of {} tags and images",
            format::number(all)
        )
    }
}
