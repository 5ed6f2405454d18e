//! The check that a repository has the references of a pushed manifest.

use roadstead_config::{ManifestUrls, RequiredPlatforms, ValidationSettings};
use roadstead_images::RegistryError;
use roadstead_metadata_client::GcObject;
use roadstead_oci::{Child, Descriptor, Digest, Manifest, Name};
use roadstead_storage_driver::layout;
use roadstead_verify::KNOWN_WITHIN;

use super::Manifests;
use crate::backend::gc_guard::data;
use crate::client;

/// References that are looked up at a time.
pub(super) const AT_ONCE: usize = 16;

/// Missing references in one response: each is an error of its own.
pub(super) const MISSING_REPORTED: usize = 100;

impl Manifests {
    /// Makes sure that the repository contains all references, durably. Repeated references are looked up once, and a
    /// limited number of missing ones is reported. Returns the objects whose links contain another digest than their
    /// name.
    pub(super) async fn check_children(
        &self,
        name: &Name,
        manifest: &Manifest,
        may_have_written: bool,
    ) -> Result<Vec<GcObject>, RegistryError> {
        let rules = &self.backend.config.validation;

        let mut children = manifest.children();
        children.sort_unstable_by_key(|child| &child.descriptor().digest);
        children.dedup_by(|one, other| one.is_same_as(other));

        let mut missing = Vec::new();
        let mut link_targets = Vec::new();
        let mut has_damage = false;
        for batch in children.chunks(AT_ONCE) {
            // Tens of thousands of references take minutes in a bucket. A push that has begun to write continues.
            if !may_have_written && client::has_left() {
                return Err(RegistryError::Busy("the client closed the connection"));
            }

            let lookups = batch.iter().map(|child| self.look_up(name, *child, rules));
            let lookups = futures::future::try_join_all(lookups).await?;
            for (child, lookup) in batch.iter().zip(lookups) {
                let digest = &child.descriptor().digest;
                match lookup {
                    ChildLookup::Absent => missing.push(digest.clone()),
                    ChildLookup::Damaged => {
                        has_damage = true;
                        missing.push(digest.clone());
                    }
                    ChildLookup::Found(target) if target != *digest => {
                        link_targets.push(data(&target));
                    }
                    ChildLookup::Found(_) | ChildLookup::NotRequired => {}
                }
            }

            missing.dedup();
            if missing.len() >= MISSING_REPORTED {
                break;
            }
        }
        if missing.is_empty() {
            return Ok(link_targets);
        }

        // A cache may have told the client that it need not upload these. Without the entries, its next push does.
        missing.truncate(MISSING_REPORTED);
        self.backend.forget_missing(name, &missing).await;
        if !has_damage {
            return Err(RegistryError::ReferencesUnknown(missing));
        }

        if !self.backend.lease.is_single_registry() {
            // Waits until all nodes know of the damage: the client's next push may ask any whether the content exists.
            tokio::time::sleep(KNOWN_WITHIN).await;
        }
        Err(RegistryError::ReferencesDamaged(missing))
    }

    async fn look_up(
        &self,
        name: &Name,
        child: Child<'_>,
        rules: &ValidationSettings,
    ) -> Result<ChildLookup, RegistryError> {
        if !is_required(child, rules)? {
            return Ok(ChildLookup::NotRequired);
        }

        let stored = match child {
            Child::Blob(blob) | Child::Foreign(blob) => {
                self.backend.settle_blob(name, &blob.digest).await?
            }
            Child::Manifest(manifest) => {
                let link = layout::revision_link(name, &manifest.digest);
                match self.backend.settle_linked(link, &manifest.digest).await? {
                    // An index may also list blobs, as the build caches of BuildKit do.
                    None => self.backend.settle_blob(name, &manifest.digest).await?,
                    found => found,
                }
            }
        };
        let Some((digest, size)) = stored else {
            return Ok(ChildLookup::Absent);
        };

        let stated_size = Some(child.descriptor().size);
        if self.backend.is_damaged(&digest, size, stated_size).await? {
            return Ok(ChildLookup::Damaged);
        }
        Ok(ChildLookup::Found(digest))
    }
}

enum ChildLookup {
    /// The digest under which the bytes are stored.
    Found(Digest),
    Absent,
    Damaged,
    /// The reference need not be in the repository.
    NotRequired,
}

/// Whether the repository must contain the reference. Fails for a URL that is not allowed.
pub(super) fn is_required(
    child: Child<'_>,
    rules: &ValidationSettings,
) -> Result<bool, RegistryError> {
    // Clients fetch a foreign layer from its URLs, and do not push it.
    if let Child::Foreign(layer) = child
        && layer.urls.as_ref().is_some_and(|urls| !urls.is_empty())
    {
        check_urls(layer, rules)?;
        return Ok(false);
    }

    Ok(must_be_present(child, rules))
}

fn must_be_present(child: Child<'_>, rules: &ValidationSettings) -> bool {
    let Child::Manifest(child) = child else {
        return !rules.allows_missing_layers;
    };
    if rules.disabled {
        return false;
    }

    match &rules.indexes {
        RequiredPlatforms::All => true,
        RequiredPlatforms::None => false,
        RequiredPlatforms::List(listed) => child.platform.as_ref().is_some_and(|platform| {
            listed.iter().any(|required| {
                required.architecture == platform.architecture && required.os == platform.os
            })
        }),
    }
}

/// Checks the URLs of a layer that clients fetch from other servers: http or https, without a fragment, and allowed by
/// the rules.
fn check_urls(layer: &Descriptor, rules: &ValidationSettings) -> Result<(), RegistryError> {
    if rules.disabled {
        return Ok(());
    }

    let ManifestUrls { allow, deny } = &rules.manifest_urls;
    // Without any rule, no URL is allowed. With only `deny`, all others are.
    let has_rules = !allow.is_empty() || !deny.is_empty();

    for url in layer.urls.iter().flatten() {
        let lowercase = url.to_ascii_lowercase();
        let is_http = lowercase.starts_with("http://") || lowercase.starts_with("https://");
        let is_well_formed = is_http && !url.contains('#');
        let is_allowed = allow.is_empty() || allow.iter().any(|pattern| pattern.is_match(url));
        let is_denied = deny.iter().any(|pattern| pattern.is_match(url));

        if !has_rules || !is_well_formed || !is_allowed || is_denied {
            let digest = &layer.digest;
            return Err(RegistryError::ManifestRefused(format!(
                "layer {digest} has a URL that validation.manifests.urls does not allow"
            )));
        }
    }
    Ok(())
}
