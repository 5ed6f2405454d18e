//! What a command tells its operator.

use std::collections::HashMap;

use roadstead_commands::ImageStatus;
use roadstead_oci::{Digest, Name};

use crate::image::{Image, Root};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageOutcome {
    /// `repository:tag`, or `repository@digest`.
    pub name: String,
    pub digest: Digest,
    /// Signatures and other referrers.
    pub attachments: usize,
    pub status: ImageStatus,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    pub images: usize,
    pub all_images: usize,
    /// Bytes that are copied or need no copy. Shared layers count once.
    pub bytes: u64,
    pub all_bytes: u64,
    /// Bytes that were written to the layout, or handed to the registry.
    pub copied: u64,
    /// The registry is storing images that it was sent.
    pub is_waiting: bool,
}

/// Follows an export or an import.
pub trait Observer {
    fn image(&mut self, outcome: ImageOutcome);

    fn warning(&mut self, _text: &str) {}

    /// Called for each piece of a blob.
    fn progress(&mut self, progress: Progress);
}

pub(crate) struct Tracker<'a> {
    observer: &'a mut dyn Observer,
    progress: Progress,
    /// The bytes of each part that have not been counted yet.
    left: HashMap<Digest, u64>,
}

impl<'a> Tracker<'a> {
    pub(crate) fn new(
        observer: &'a mut dyn Observer,
        all_images: usize,
        sizes: HashMap<Digest, u64>,
    ) -> Self {
        let progress = Progress {
            all_images,
            all_bytes: sizes.values().copied().fold(0, u64::saturating_add),
            ..Progress::default()
        };
        Self {
            observer,
            progress,
            left: sizes,
        }
    }

    pub(crate) fn advance(&mut self, part: &Digest, bytes: u64, is_copied: bool) {
        if let Some(left) = self.left.get_mut(part) {
            let counted = bytes.min(*left);
            *left -= counted;
            self.progress.bytes = self.progress.bytes.saturating_add(counted);
        }
        if is_copied {
            self.progress.copied += bytes;
        }
        self.observer.progress(self.progress);
    }

    /// Counts the parts that needed no copy.
    pub(crate) fn pass(&mut self, image: &Image) {
        for part in &image.parts {
            self.advance(&part.digest, u64::MAX, false);
        }
    }

    pub(crate) fn set_waiting(&mut self, is_waiting: bool) {
        self.progress.is_waiting = is_waiting;
        self.observer.progress(self.progress);
    }

    pub(crate) fn end(&mut self, image: &Image, status: ImageStatus) {
        self.pass(image);
        self.report(ImageOutcome {
            name: image.root.name_in(&image.repository),
            digest: image.root.digest.clone(),
            attachments: image.attachments.len(),
            status,
        });
    }

    /// For an image whose manifests could not be read.
    pub(crate) fn fail(&mut self, repository: &Name, root: &Root, why: String) {
        self.report(ImageOutcome::failed(
            root.name_in(repository),
            &root.digest,
            why,
        ));
    }

    pub(crate) fn report(&mut self, outcome: ImageOutcome) {
        self.progress.images += 1;
        self.observer.image(outcome);
        self.observer.progress(self.progress);
    }
}

impl ImageOutcome {
    pub(crate) fn failed(name: String, digest: &Digest, why: String) -> Self {
        Self {
            name,
            digest: digest.clone(),
            attachments: 0,
            status: ImageStatus::Failed(why),
        }
    }
}
