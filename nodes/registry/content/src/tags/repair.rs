//! Rewriting the damaged link of a tag.

use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{Existing, FencedPut, layout};
use roadstead_verify::intended_target;

use super::Tags;
use crate::backend::admission::manifest_objects;
use crate::backend::links::link_to;
use crate::error::RegistryError;

impl Tags {
    /// Points a tag whose link is damaged to the manifest that it provably had; with `pushed`, only if that is the one.
    /// Returns whether it points there now. A tag that a push moves meanwhile stays moved.
    pub async fn repair_link(
        &self,
        name: &Name,
        tag: &Tag,
        pushed: Option<&Digest>,
    ) -> Result<bool, RegistryError> {
        let (backend, link) = (&self.backend, layout::tag_current(name, tag));
        let Some((seen, content)) = self.read_version(&link).await? else {
            return Ok(false);
        };
        let current = layout::link_target(&content);
        let intended = Box::pin(intended_target(
            &*backend.store,
            (name, tag),
            current.as_ref(),
            pushed,
        ))
        .await?;
        let Some(intended) = intended.filter(|it| pushed.is_none_or(|pushed| pushed == it)) else {
            return Ok(false);
        };
        let mut admission = backend.register_write(manifest_objects(name, &intended));
        backend.admit_upload(&mut admission).await?;
        let write = FencedPut {
            put: link_to(link.clone(), &intended),
            existing: Existing::KeepNewer(seen),
        };
        let written = backend.write_links(&admission, vec![write]).await;
        self.report_written(name, std::slice::from_ref(tag), &[])
            .await;
        written?;
        tracing::warn!(repository = %name, %tag, digest = %intended, "rewrote the damaged link of a tag");
        Ok(backend.read_link(&link).await? == Some(intended))
    }
}
