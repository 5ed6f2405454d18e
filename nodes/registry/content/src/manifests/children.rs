//! The check that a repository has the references of a pushed manifest.

use roadstead_config::{ManifestUrls, RequiredPlatforms, ValidationSettings};
use roadstead_metadata_client::GcObject;
use roadstead_oci::{Child, Descriptor, Digest, Manifest, Name};
use roadstead_storage_driver::layout;
use roadstead_verify::KNOWN_WITHIN;

use super::Manifests;
use crate::backend::gc_guard::data;
use crate::client;
use crate::error::RegistryError;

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
        is_written: bool,
    ) -> Result<Vec<GcObject>, RegistryError> {
        let rules = &self.backend.config.validation;
        let mut children = manifest.children();
        children.sort_unstable_by_key(|child| &child.descriptor().digest);
        children.dedup_by(|one, other| one.is_same_as(other));
        let (mut missing, mut others): (Vec<Digest>, _) = (Vec::new(), Vec::new());
        let mut has_damage = false;
        for batch in children.chunks(AT_ONCE) {
            // Tens of thousands of references take minutes in a bucket. A push that has begun to write continues.
            if !is_written && client::has_left() {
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
                    ChildLookup::Found(found) if found != *digest => others.push(data(&found)),
                    ChildLookup::Found(_) | ChildLookup::NotAsked => {}
                }
            }
            missing.dedup();
            if missing.len() >= MISSING_REPORTED {
                break;
            }
        }
        if missing.is_empty() {
            return Ok(others);
        }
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
        let found = match child {
            _ if !is_required(child, rules)? => return Ok(ChildLookup::NotAsked),
            Child::Blob(blob) | Child::Foreign(blob) => {
                self.backend.settle_blob(name, &blob.digest).await?
            }
            Child::Manifest(manifest) => {
                let link = layout::revision_link(name, &manifest.digest);
                match self.backend.settle_linked(link, &manifest.digest).await? {
                    None => self.backend.settle_blob(name, &manifest.digest).await?,
                    found => found,
                }
            }
        };
        let stated = Some(child.descriptor().size);
        Ok(match found {
            None => ChildLookup::Absent,
            Some((found, size)) if self.backend.is_damaged(&found, size, stated).await? => {
                ChildLookup::Damaged
            }
            Some((found, _)) => ChildLookup::Found(found),
        })
    }
}

enum ChildLookup {
    /// The digest under which the bytes are stored.
    Found(Digest),
    Absent,
    Damaged,
    /// The reference need not be in the repository.
    NotAsked,
}

/// Whether the repository must contain the reference. Fails for a URL that is not allowed.
pub(super) fn is_required(
    child: Child<'_>,
    rules: &ValidationSettings,
) -> Result<bool, RegistryError> {
    match child {
        Child::Foreign(layer) if layer.urls.as_ref().is_some_and(|it| !it.is_empty()) => {
            check_urls(layer, rules).map(|()| false)
        }
        _ => Ok(must_be_present(child, rules)),
    }
}

fn must_be_present(child: Child<'_>, rules: &ValidationSettings) -> bool {
    let Child::Manifest(child) = child else {
        return !rules.allows_missing_layers;
    };
    match &rules.indexes {
        _ if rules.disabled => false,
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
    let ManifestUrls { allow, deny } = &rules.manifest_urls;
    let unruled = allow.is_empty() && deny.is_empty();
    for url in layer.urls.iter().flatten() {
        let lower = url.to_ascii_lowercase();
        let is_web =
            (lower.starts_with("http://") || lower.starts_with("https://")) && !url.contains('#');
        let allowed = allow.is_empty() || allow.iter().any(|pattern| pattern.is_match(url));
        let denied = deny.iter().any(|pattern| pattern.is_match(url));
        if !rules.disabled && (unruled || !is_web || !allowed || denied) {
            let digest = &layer.digest;
            return Err(RegistryError::ManifestRefused(format!(
                "layer {digest} has a URL that validation.manifests.urls does not allow"
            )));
        }
    }
    Ok(())
}
