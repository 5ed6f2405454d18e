//! Freeing space: the progress of a collection, and the end of a repository's undo.

use askama::Template;
use roadstead_admin::ForgottenImage;
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_repository::HeldManifests;

use crate::format;
use crate::frame::Frame;

/// Images that the question names.
const NAMED: usize = 100;

/// The progress of a collection takes the place of its empty paragraph.
#[derive(Debug, Template)]
#[template(path = "collection.html")]
pub(crate) struct CollectionPage<'a> {
    pub frame: &'a Frame,
}

#[derive(Debug, Template)]
#[template(source = "<p>{% include \"sentence.html\" %}</p>", ext = "html")]
pub(crate) struct ProgressLine {
    sentence: String,
}

impl ProgressLine {
    pub(crate) fn new(mut sentence: String) -> Self {
        if let Some(first) = sentence.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        Self { sentence }
    }
}

/// Says how the pages free the manifests that a collection has kept.
pub(crate) fn remedies(held: HeldManifests) -> Vec<String> {
    const END_UNDO: &str = "press “Give up undo…” beside their repositories under Usage";
    let kinds = [
        (
            held.unused,
            "untagged",
            "tick “Also remove untagged images”",
        ),
        (held.restorable, "restorable", END_UNDO),
        (held.in_use, "in use", END_UNDO),
    ];

    let kinds = kinds.into_iter().filter(|(count, ..)| *count > 0);
    let sentences = kinds.map(|(count, kind, remedy)| {
        let manifests = format::count(count, "manifest");
        format!("Kept as {kind}: {manifests}. To free their space, {remedy}")
    });
    sentences.collect()
}

/// The images without a tag that a repository leaves to the garbage collection.
#[derive(Debug, Default)]
pub(crate) struct GivenUpImages {
    pub all: Vec<ForgottenImage>,
    /// Other repositories may share some of them.
    pub bytes: u64,
    pub warnings: Vec<String>,
}

impl GivenUpImages {
    /// A confirmation counts only while this is unchanged.
    pub(crate) fn fingerprint(&self) -> Digest {
        let mut digests: Vec<&str> = self.all.iter().map(|image| image.digest.as_str()).collect();
        digests.sort_unstable();
        Digest::of(Algorithm::Sha256, digests.join(" ").as_bytes())
    }

    fn named(&self) -> &[ForgottenImage] {
        &self.all[..self.all.len().min(NAMED)]
    }

    fn amount(&self) -> String {
        format::count(self.all.len(), "image")
    }
}

#[derive(Debug, Template)]
#[template(path = "end-undo-question.html")]
pub(crate) struct EndOfUndoQuestion<'a> {
    pub frame: &'a Frame,
    pub name: Name,
    pub images: GivenUpImages,
    pub fingerprint: Digest,
    /// Whether the visitor has confirmed a question that named other images.
    pub has_changed: bool,
}

#[derive(Debug, Template)]
#[template(path = "end-undo.html")]
pub(crate) struct EndOfUndoAnswer<'a> {
    pub frame: &'a Frame,
    pub name: Name,
    pub images: GivenUpImages,
    pub may_collect: bool,
}
