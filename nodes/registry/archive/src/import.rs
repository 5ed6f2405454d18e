//! From a layout to the registry: the command's side. It selects the images, and hands them to the registry in batches.

pub(crate) mod batch;
pub(crate) mod importer;
pub(crate) mod names;
pub(crate) mod referrer_tags;
mod signatures;
mod staging;

use std::collections::{HashMap, HashSet};

use parking_lot::Mutex;
use roadstead_commands::{ImageReply, ImportBatch};
use roadstead_content::{Content, RegistryError};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::Driver;

use crate::error::{ArchiveError, refuse};
use crate::image::{Image, READ_TOGETHER};
use crate::layout::{Layout, LayoutSource};
use crate::report::{Observer, Tracker};
use crate::selection::Selection;
use batch::OpenBatch;
use names::Renaming;
use staging::Staging;

#[derive(Debug)]
pub struct ImportOptions {
    /// By the names in the layout.
    pub selection: Selection,
    pub renaming: Renaming,
    /// Moves tags that have another image, unless they are immutable.
    pub overwrite: bool,
    pub undelivered: UndeliveredFiles,
}

/// The staging keys of the blobs for which the registry has not answered. They outlast an import that fails or is dropped.
#[derive(Debug, Default)]
pub struct UndeliveredFiles(Mutex<HashSet<String>>);

impl UndeliveredFiles {
    /// Call it after the import, however that has ended.
    pub async fn discard(&self, store: &dyn Driver) {
        let staging_keys = Vec::from_iter(self.0.lock().drain());
        if !staging_keys.is_empty() {
            let _or_by_the_purge_of_uploads = store.discard(&staging_keys).await;
        }
    }
}

/// The way to the [`Importer`](importer::Importer).
pub trait Receiver {
    /// The storage, in which batches are staged.
    fn store(&self) -> &dyn Driver;

    /// Waits until the importer has ended. Adds its lines, also those before a failure.
    fn deliver(
        &mut self,
        batch: ImportBatch,
        replies: &mut Vec<ImageReply>,
    ) -> impl Future<Output = Result<(), String>>;
}

/// Imports each selected image that is whole. `content` is only read. Without a receiver it is a dry run.
/// `at_peer` gives the image of an immutable tag that has not arrived from another site.
pub async fn import(
    content: &Content,
    layout: &Layout,
    options: &ImportOptions,
    receiver: Option<impl Receiver>,
    at_peer: impl AsyncFn(&Name, &Tag) -> Result<Option<Digest>, RegistryError>,
    observer: &mut dyn Observer,
) -> Result<(), ArchiveError> {
    let source = LayoutSource { layout, content };
    let assigning = names::assign(&source, &options.selection, &options.renaming, observer);
    let names::Assignment {
        repositories,
        mut failed,
        nameless,
    } = Box::pin(assigning).await?;
    options.selection.refuse_unmatched("the layout")?;
    let (mut images, mut sizes) = (Vec::new(), HashMap::new());
    for repository in &repositories {
        let roots = Box::pin(repository.images(&source, &mut sizes)).await?;
        images.extend(roots.into_iter().map(|root| (repository, root)));
    }
    failed.extend(
        nameless
            .into_iter()
            .filter(|it| !sizes.contains_key(&it.digest)),
    );
    if let Some(tag) = options.renaming.to.as_ref().and_then(|it| it.tag.as_ref()) {
        let digests: HashSet<_> = images.iter().map(|(_, root)| &root.digest).collect();
        if digests.len() > 1 {
            return refuse(format!(
                "--to names a tag, but the layout has {} images; select one with --repositories or --tags, or leave out the tag",
                digests.len()
            ));
        }
        images.truncate(1);
        for (_, root) in &mut images {
            root.tag = Some(tag.clone());
        }
    }

    let mut tracker = Tracker::new(observer, images.len() + failed.len(), sizes);
    for outcome in failed {
        tracker.report(outcome);
    }

    let mut staging = Staging::new(&source, options, receiver, at_peer, tracker);
    for together in images.chunks(READ_TOGETHER) {
        Box::pin(staging.add(together)).await?;
    }
    Box::pin(staging.deliver_all()).await
}

/// The images for which the registry has answered, and an error unless these are all.
async fn send(
    batch: OpenBatch,
    receiver: &mut impl Receiver,
    overwrite: bool,
) -> Result<(Vec<(Image, ImageReply)>, Result<(), ArchiveError>), ArchiveError> {
    let (batch, images) = batch.finish(receiver.store(), overwrite).await?;
    let mut staged = vec![batch.staging_key.clone()];
    staged.extend(images.iter().flat_map(Image::staged_files).cloned());

    let mut replies = Vec::new();
    let delivered = receiver.deliver(batch, &mut replies).await;
    if delivered.is_err() {
        let _or_by_the_purge_of_uploads = receiver.store().discard(&staged).await;
    }
    let mut replies: HashMap<_, _> = replies.into_iter().map(|it| (it.image, it)).collect();
    let mut answered = Vec::new();
    for (number, image) in images.into_iter().enumerate() {
        let Some(reply) = replies.remove(&number) else {
            let unanswered = || "the registry has not answered for all images".to_owned();
            let why = delivered.err().unwrap_or_else(unanswered);
            return Ok((answered, Err(ArchiveError::Undelivered(why))));
        };
        answered.push((image, reply));
    }
    Ok((answered, Ok(())))
}

#[cfg(test)]
mod tests;
