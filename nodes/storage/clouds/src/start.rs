//! Finds out at the start what would break pushes, deletions or redirects later.

use bytes::Bytes;
use roadstead_objects::fence::{self, LIFETIME};
use roadstead_objects::{Failure, FailureCause, ObjectDriver, PutCondition, probe_key, signing};
use roadstead_storage_driver::UrlMethod;

use crate::CloudConnectError;

async fn try_signature(driver: &ObjectDriver) -> Result<(), Failure> {
    let (service, key) = (driver.service(), probe_key(driver.service()));
    let signed = signing::redirect(service, &key, UrlMethod::Get, LIFETIME).await;
    signed.map(drop)
}

/// Logs a warning if signed URLs do not work. A single registry does without them.
pub async fn check_signatures(driver: &ObjectDriver) {
    let _logged = try_signature(driver).await;
}

/// Lets the store refuse late writes in any case, as the nodes of a cluster need it. Fails if signed URLs do not work.
pub async fn require_fences(driver: &ObjectDriver) -> Result<(), CloudConnectError> {
    let signed = try_signature(driver).await;
    signed.map_err(|failure| CloudConnectError::Unsigned {
        driver: driver.service().bucket().profile.name,
        details: failure.details(),
    })?;
    fence::require(driver.service());
    Ok(())
}

/// Fails for a store that takes a first push, and breaks later ones or deletions: one with a retention policy, or with
/// directories of its own. Writes an object to find out, since the registry's roles may not read the store's settings.
/// Other failures are left to the first real write.
pub async fn check_deletions(driver: &ObjectDriver) -> Result<(), CloudConnectError> {
    let service = driver.service();
    if service.has_directories().await {
        return Err(CloudConnectError::HierarchicalNamespace);
    }
    // A new directory: a copy of another container may have objects that stand for the old ones.
    let (staging, id) = (service.bucket().keys.staging_prefix(), uuid::Uuid::new_v4());
    let directory = format!("{staging}start.{}", id.simple());
    let key = format!("{directory}/probe");
    let written = service.put(&key, Bytes::from("start"), &PutCondition::None);
    if written.await.is_err() {
        return Ok(());
    }
    let directory = service.head(&directory).await;
    let name = service.bucket().profile.name;
    match service.delete(&key, None).await {
        Err(failure) if failure.cause == FailureCause::Retained => {
            Err(CloudConnectError::Retention {
                driver: name,
                kind: if name == "azure" {
                    "container"
                } else {
                    "bucket"
                },
                details: failure.details(),
            })
        }
        _ if name == "azure" && directory.is_ok() => Err(CloudConnectError::HierarchicalNamespace),
        _ => Ok(()),
    }
}
