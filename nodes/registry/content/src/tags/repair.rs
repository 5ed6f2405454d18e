//! Rewriting the damaged link of a tag.

use roadstead_images::RegistryError;
use roadstead_journal::{Cause, LinkChange};
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_storage_driver::{Existing, layout};
use roadstead_verify::intended_target;

use super::Tags;
use super::writer::TagEdit;
use crate::backend::gc_guard::manifest_objects;
use crate::changes::{Origin, TagUpdate};

impl Tags {
    /// Points a tag with a damaged link to the manifest that it provably had; with `pushed`, only if that is this
    /// manifest. Returns whether the tag points there now. A concurrent push wins.
    pub async fn repair_link(
        &self,
        name: &Name,
        tag: &Tag,
        pushed: Option<&Digest>,
    ) -> Result<bool, RegistryError> {
        let backend = &self.backend;
        let Some((seen, current)) = self.read_version(name, tag).await? else {
            return Ok(false);
        };
        let intended = intended_target(&*backend.store, (name, tag), current.as_ref(), pushed);
        let intended = Box::pin(intended).await?;
        let Some(intended) = intended.filter(|it| pushed.is_none_or(|pushed| pushed == it)) else {
            return Ok(false);
        };
        let mut guard = backend.register_write(manifest_objects(name, &intended));
        backend.admit_upload(&mut guard).await?;
        let (digest, mut origin) = (&intended, Origin::of(Cause::Repair));
        origin.reporting.is_local = true;
        let history = Box::pin(backend.journal.push_times(name, Some(tag))).await;
        let link = layout::tag_current(name, tag);
        let file = backend.store.modified(&link).await?;
        origin.pushed = file.map(|file| match history.entry_of(tag, digest, file) {
            Some(entry) => entry.pushed.unwrap_or(entry.at),
            None => file.into(),
        });
        let change = LinkChange::new(Reference::Tag(tag.clone()), current, Some(digest.clone()));
        let edit = TagEdit::new(move |editor| {
            Box::pin(async move {
                let links = vec![(change.clone(), Existing::KeepNewer(seen))];
                editor.write(&guard, digest, links, &[]).await?;
                editor.changes = vec![change];
                Ok(())
            })
        });
        self.apply(TagUpdate::new(name, &origin), vec![edit])
            .await?;
        Ok(backend.read_tag(name, tag).await?.as_ref() == Some(digest))
    }
}
