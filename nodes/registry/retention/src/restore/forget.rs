//! `roadstead history forget`: ends the periods that keep one image, or all images without a tag in some repositories.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::try_join_all;
use roadstead_admin::{ForgottenImage, RetentionReply};
use roadstead_content::RegistryError;
use roadstead_images::ImageReader;
use roadstead_oci::{Digest, GlobKind, Globs, Name};
use roadstead_quotas::UsageCounter;
use roadstead_replication::PeerCopies;
use roadstead_repository::{Hold, ImageNote, NoteKind, RecordedTag, store_time};
use roadstead_storage_driver::Optional as _;
use roadstead_util::{ITEMS_AT_ONCE, OrderedOutput, run_side_by_side};

use super::undo::NO_MATCH;
use crate::run::RetentionOutput;
use crate::{AT_ONCE, Retention};

const UNSAVED: &str = "the storage is full, so only the running registry knows of this: collect garbage before you stop it";

const NEEDS_SERVER: RegistryError = RegistryError::Unsupported(
    "the storage is full or refuses writes, and no registry is running that could remember the forgotten images: \
     start the registry, run this command again, and then `roadstead garbage-collect --now`",
);

/// The images of one repository that are left to the next collection.
#[derive(Default)]
struct GivenUpImages {
    images: Vec<Digest>,
    /// Only a dry run counts them.
    bytes: u64,
}

/// Any other hold does not end with time: a tag leads to the manifest, or damaged content may.
fn can_be_given_up(hold: Hold) -> bool {
    matches!(hold, Hold::Dated(_) | Hold::Unused)
}

impl Retention {
    /// Ends the undo period of a manifest, of the indexes that would keep it, and of its platforms and referrers.
    pub(super) async fn forget(
        &self,
        name: &Name,
        digest: &Digest,
        dry_run: bool,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let reader = &self.content.manifests.reader;
        let records = self.records().await?;
        let all = Vec::from_iter(self.read_losses(name, &records).await?.former.all);
        let is_served = self
            .content
            .backend
            .linked_manifest(name, digest)
            .await?
            .is_some();
        if !is_served && !all.contains(digest) {
            return Err(NO_MATCH);
        }

        let parts = reader.tree(digest).await?;
        let mut ended = parts.clone();
        for others in all.chunks(AT_ONCE) {
            let trees = try_join_all(others.iter().map(|other| reader.tree(other))).await?;
            let named = try_join_all(others.iter().map(|other| reader.references(other))).await?;
            for ((other, tree), named) in others.iter().zip(trees).zip(named) {
                if tree.contains(digest)
                    || named.is_some_and(|named| named.subjects.contains(digest))
                {
                    ended.push(other.clone());
                }
            }
        }

        if !dry_run {
            let images = self.content.image_reader();
            let mut missing = images
                .journals()
                .await?
                .missing_tags(self.store(), name)
                .await?;
            missing.retain(|lost| ended.contains(&lost.digest));

            let now = store_time(self.store()).await?.into();
            let notes = ended
                .iter()
                .map(|digest| ImageNote::new(NoteKind::Forgotten, name, digest, now));

            // Platforms and referrers outlast their deleted image, and must go without `--delete-untagged`. The last note of a
            // manifest decides about later pulls, so these come first.
            let before = now.minus(Duration::from_millis(1));
            let released = parts.iter().filter(|part| *part != digest || !is_served);
            let releases =
                released.map(|part| ImageNote::new(NoteKind::GivenUp, name, part, before));

            self.save_ends(name, releases.chain(notes).collect(), &missing, print)
                .await?;
            tracing::info!(audit = "forget", repository = %name, %digest, "history: ended the undo of an image");
        }

        print(RetentionReply::Forgotten(name.clone(), digest.clone()));
        if is_served {
            let text = "the repository still has the image: delete it, and collect garbage";
            print(RetentionReply::Warning(text.to_owned()));
        }

        let mut peers = PeerCopies::new(&self.content.backend.config);
        for warning in Box::pin(peers.warnings(name, &parts)).await {
            print(RetentionReply::Warning(warning));
        }
        Ok(())
    }

    /// Leaves all images without a tag in these repositories to the next collection.
    pub(super) async fn forget_repositories(
        &self,
        patterns: &[String],
        dry_run: bool,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        self.content.backend.journal.migrate_in_memory().await?;

        let reader = self.content.image_reader();
        let names = self
            .unless_interrupted(self.matching_repositories(&reader, patterns))
            .await??;

        for pattern in patterns {
            let glob = Globs::new(GlobKind::Repository, std::slice::from_ref(pattern));
            if !names.iter().any(|name| glob.matches(name.as_str())) {
                print(RetentionReply::Warning(format!(
                    "no repository matches {pattern}"
                )));
            }
        }

        // Only the dry run pays for the sizes.
        let mut counter = None;
        if dry_run {
            counter =
                Some(UsageCounter::of_one_listing(Arc::clone(&self.content.backend.store)).await?);
        }

        let output = OrderedOutput::new(print);
        let reader = &reader;
        let counter = counter.as_ref();
        let works = names.iter().map(|name| {
            let section = output.section();
            async move {
                let print = &|reply| section.print(reply);
                self.forget_repository(reader, name, counter, print).await
            }
        });
        let given_up = run_side_by_side(ITEMS_AT_ONCE, works).boxed().await?;

        let mut peers = PeerCopies::new(&self.content.backend.config);
        for (name, given_up) in names.iter().zip(&given_up) {
            for warning in Box::pin(peers.warnings(name, &given_up.images)).await {
                print(RetentionReply::Warning(warning));
            }
        }

        let count = given_up.iter().map(|it| it.images.len()).sum();
        let bytes = dry_run.then(|| given_up.iter().map(|it| it.bytes).sum());
        print(RetentionReply::ForgetEnded(count, bytes));
        Ok(())
    }

    /// With a `counter`, it is a dry run.
    async fn forget_repository(
        &self,
        reader: &ImageReader,
        name: &Name,
        counter: Option<&UsageCounter>,
        print: RetentionOutput<'_>,
    ) -> Result<GivenUpImages, RegistryError> {
        // An image that is pushed or pulled from here on stays.
        let now = store_time(self.store()).await?.into();
        let noted = self.content.backend.journal.now();

        let missing = Box::pin(reader.journals().await?.missing_tags(self.store(), name)).await?;
        let images = self
            .unless_interrupted(reader.report_with_deleted(name))
            .await??;

        let mut given_up = GivenUpImages::default();
        if images.view.has_unreadable() {
            print(RetentionReply::Warning(format!(
                "{name} skipped: it has damaged content, which `roadstead verify` names"
            )));
            return Ok(given_up);
        }

        for RecordedTag { tag, digest, .. } in &missing {
            print(RetentionReply::Warning(format!(
                "{name}:{tag} is missing from the storage, although it was never deleted; this command gives up its image {digest}, too"
            )));
        }

        if let Some(counter) = counter {
            let held = counter.held_in(&images).await?;
            given_up.bytes = held.sum() - held.tagged;
        } else {
            let manifests = images
                .states()
                .into_iter()
                .filter(|(_, state)| can_be_given_up(state.hold));
            let notes: Vec<_> = manifests
                .map(|(id, _)| ImageNote {
                    noted,
                    ..ImageNote::new(NoteKind::GivenUp, name, &images.inventory.digest(id), now)
                })
                .collect();
            let manifests = notes.len();
            self.save_ends(name, notes, &missing, print).await?;

            if manifests > 0 {
                self.content.quotas.images_released(name).await;
                tracing::info!(audit = "forget", repository = %name, manifests, "history: left the images without a tag to the next garbage collection");
            }
        }

        for image in images.untagged().into_iter().chain(images.deleted()) {
            if can_be_given_up(image.state.hold) {
                given_up.images.push(image.digest.clone());
                print(RetentionReply::GivenUp(ForgottenImage {
                    repository: name.clone(),
                    digest: image.digest,
                    state: image.state.to_string(),
                }));
            }
        }
        Ok(given_up)
    }

    /// Also emptied and vanished repositories, but no mirrors. Fails if there is none.
    pub(super) async fn matching_repositories(
        &self,
        reader: &ImageReader,
        patterns: &[String],
    ) -> Result<Vec<Name>, RegistryError> {
        let globs = Globs::new(GlobKind::Repository, patterns);
        let mut names = reader.journals().await?.all_names(self.store()).await?;
        names
            .retain(|name| globs.matches(name.as_str()) && !self.content.backend.is_mirrored(name));

        if names.is_empty() {
            return Err(RegistryError::Unsupported(
                "no repository matches, apart from mirrors; `*` stands for any text without a slash, and `**` crosses slashes, too",
            ));
        }
        Ok(names.into_iter().collect())
    }

    async fn save_ends(
        &self,
        name: &Name,
        notes: Vec<ImageNote>,
        missing: &[RecordedTag],
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let backend = &self.content.backend;
        if !notes.is_empty() {
            self.content.pulls.expect_repetitions().await;
        }

        // A server that carries out the command leads the collections, too. So the command works in a full bucket, where it is needed most.
        match backend.write_notes(&notes).await {
            Err(error) if error.is_write_refused() && self.is_offline => return Err(NEEDS_SERVER),
            Err(error) if error.is_write_refused() => {
                backend.journal.keep_unsaved(notes);
                print(RetentionReply::Warning(format!("{name}: {UNSAVED}")));
            }
            written => written?,
        }
        backend
            .journal
            .accept_missing(name, missing)
            .await
            .unless_refused()?;
        Ok(())
    }
}
