//! Fenced removals for a store that cannot be relied on to delete on a condition: they [expire](crate::fence) instead.

use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt as _, stream};
use roadstead_storage_driver::{IsHeld, RemovalOutcome, StillAllowed, StoreError, StorePath};
use roadstead_util::scaled;
use tokio::time::Instant;

use crate::failure::optional;
use crate::fence::{
    EXPIRY, LIFETIME, RETRIES, TIMEOUT, is_accepted, may_retry, require, send_expiring,
    send_for_proof, unfit, validity,
};
use crate::hung_attempts::HungAttempts;
use crate::{
    AT_ONCE, Failure, FailureCause, ObjectService, ObjectWrite, PutCondition, RetryPolicy,
    SignatureValidity, SignedRequest, StoreAttempts, all_unordered, list,
};

/// Keys removed per check of the fence.
const REMOVED_AT_ONCE: usize = 256;

/// The removal of one version ends after two attempts that time out, like other small requests.
const VERSION_RETRIES: RetryPolicy = RetryPolicy {
    total: TIMEOUT.saturating_mul(2),
    ..RETRIES
};

/// A store that takes signed removals.
#[async_trait]
pub trait ExpiringRemovals: ObjectService {
    /// Signs the removal of an object, or only of this version of it.
    async fn sign_delete(
        &self,
        key: &str,
        version: Option<&str>,
        validity: SignatureValidity,
    ) -> Result<SignedRequest, Failure>;

    /// The error for a signed request that the store has refused, with the remedy.
    async fn explain_refusal(&self, failure: Failure) -> StoreError;
}

/// Removes the content of directories while `still` allows it.
pub async fn remove(
    store: &dyn ExpiringRemovals,
    directories: &[StorePath],
    still: StillAllowed<'_>,
) -> Result<Vec<RemovalOutcome>, StoreError> {
    if !still().await {
        return Err(StoreError::Fenced);
    }
    for some in directories.chunks(REMOVED_AT_ONCE) {
        let listings = some.iter().map(|it| list::objects_below(store, it));
        let listed = all_unordered(listings.collect()).await;
        let objects = listed.map_err(Failure::into_error)?.into_iter().flatten();
        let keys: Vec<String> = objects.map(|object| object.key).collect();
        for some in keys.chunks(REMOVED_AT_ONCE) {
            remove_keys(store, some, still).await?;
        }
    }
    Ok(vec![RemovalOutcome::Removed; directories.len()])
}

/// Signs all requests, checks the fence, and sends them. A request without a response may still take effect: then this
/// returns only after its expiry, so that it cannot remove newer files.
async fn remove_keys(
    store: &dyn ExpiringRemovals,
    keys: &[String],
    still: StillAllowed<'_>,
) -> Result<(), StoreError> {
    let mut lost = None;
    let attempts = || StoreAttempts::new(store.connection(), RETRIES);
    let mut keys: Vec<_> = keys.iter().map(|key| (key.clone(), attempts())).collect();
    loop {
        let validity = validity(store, scaled(LIFETIME)).await;
        let validity = validity.map_err(Failure::writing)?;
        let mut requests = Vec::with_capacity(keys.len());
        for (key, mut attempts) in std::mem::take(&mut keys) {
            let signed = store.sign_delete(&key, None, validity).await;
            let signed = signed.map_err(Failure::writing)?;
            requests.push(async move {
                let what = store.describe("delete", &key);
                let sent = attempts.once(
                    &what,
                    Box::pin(send_expiring(store, &key, signed, validity)),
                );
                (sent.await, key, attempts)
            });
        }
        if !still().await {
            return Err(StoreError::Fenced);
        }
        let mut responses = stream::iter(requests).buffer_unordered(AT_ONCE);
        let mut pause = Duration::ZERO;
        while let Some((sent, key, mut attempts)) = responses.next().await {
            match sent {
                Ok(()) => {}
                Err(failure) if may_retry(&failure) => {
                    let Some(before_retry) = attempts.retry(&failure) else {
                        return Err(failure.writing());
                    };
                    pause = pause.max(before_retry);
                    if failure.is_unanswered() {
                        lost = Some(Instant::now());
                    }
                    keys.push((key, attempts));
                }
                Err(failure) if failure.cause == FailureCause::Unsigned => {
                    return Err(store.explain_refusal(failure).await);
                }
                Err(failure) => return Err(failure.writing()),
            }
        }
        if keys.is_empty() {
            break;
        }
        tokio::time::sleep(pause).await;
    }
    if let Some(lost) = lost {
        tracing::debug!(target: "recovery", "waiting until an unanswered removal expires");
        tokio::time::sleep_until(lost + scaled(EXPIRY)).await;
    }
    Ok(())
}

/// Removes one version of an object. The condition alone does not stop a hung attempt: an object that is written again with
/// the same bytes has the same version.
pub async fn remove_version(
    store: &dyn ExpiringRemovals,
    key: &str,
    version: &str,
    is_held: IsHeld<'_>,
) -> Result<(), Failure> {
    let mut hung = HungAttempts::of_removal();

    let mut removed = remove_one(store, key, version, Some(version), is_held, &mut hung).await;

    // Some stores know no conditions, or compare versions wrongly. Then the version is compared here.
    let may_lack_conditions = |failure: &Failure| failure.is_changed() || failure.is_unsupported();
    if removed.as_ref().is_err_and(may_lack_conditions) {
        let present = optional(store.head(key).await)?;
        removed = if present.is_some_and(|object| object.version == version) {
            remove_one(store, key, version, None, is_held, &mut hung).await
        } else {
            Err(Failure::changed(&store.describe("delete", key)))
        };
    }

    // Clients may delete even if the bucket's policy refuses each signature that expires.
    let is_refused = |failure: &Failure| !failure.is_gone() && !failure.is_transient();
    if removed.as_ref().is_err_and(is_refused) {
        Failure::unless_held(is_held)?;
        removed = store.delete(key, Some(version)).await;
    }

    if removed.as_ref().err().is_none_or(Failure::is_gone) {
        hung.wait_for_expiry(key).await;
    }
    removed
}

/// Sends the removal of a version until the store has answered it, with a new signature for each attempt. The request names
/// only the version in `condition`.
async fn remove_one(
    store: &dyn ExpiringRemovals,
    key: &str,
    version: &str,
    condition: Option<&str>,
    is_held: IsHeld<'_>,
    hung: &mut HungAttempts,
) -> Result<(), Failure> {
    let what = store.describe("delete", key);
    let mut attempts = StoreAttempts::new(store.connection(), VERSION_RETRIES);
    loop {
        let validity = validity(store, scaled(LIFETIME)).await?;
        let signed = store.sign_delete(key, condition, validity).await?;
        // After the signature, whose expiry fences a pause from here on.
        Failure::unless_held(is_held)?;

        let sending = send_expiring(store, key, signed, validity);
        match hung.send(&mut attempts, &what, sending).await {
            Err(failure) if may_retry(&failure) && failure.cause != FailureCause::Unsigned => {
                let may_be_removed = failure.is_unanswered();
                attempts.pause(failure).await?;

                // A client may have found the object gone, and written another. Some stores would remove that one, too.
                if may_be_removed && has_other_version(store, key, version).await? {
                    return Err(Failure::changed(&what));
                }
            }
            answered => {
                attempts.settle();
                return answered;
            }
        }
    }
}

async fn has_other_version(
    store: &dyn ExpiringRemovals,
    key: &str,
    version: &str,
) -> Result<bool, Failure> {
    let present = optional(store.head(key).await)?;
    Ok(present.is_some_and(|object| object.version != version))
}

/// Tests whether the store accepts signed requests, and refuses expired ones.
pub async fn prove(store: &dyn ExpiringRemovals, key: &str) -> Result<(), StoreError> {
    // Without content, a removal.
    let signed = |content: Option<&'static str>, age: Duration| async move {
        let mut valid = validity(store, LIFETIME).await?;
        valid.since -= age;
        let Some(content) = content else {
            return store.sign_delete(key, None, valid).await;
        };
        let write = ObjectWrite::new(key, content.into(), PutCondition::None);
        store.sign_put(&write, valid).await
    };
    let put = || signed(Some("in time"), Duration::ZERO);
    let sent = send_for_proof(store, key, Failure::is_transient, put).await;
    let contents: &[_] = match sent {
        Ok(()) => &[Some("too late"), None],
        // A bucket that takes no writes can show only on removals that signatures expire.
        Err(_) if Box::pin(refuses_writes(store, key)).await => &[None],
        Err(failure) => return Err(store.explain_refusal(failure).await),
    };
    // From now on a collection may run, beside which no link may be written without an expiry.
    require(store);
    for &content in contents {
        let late = || signed(content, EXPIRY);
        if is_accepted(send_for_proof(store, key, Failure::is_transient, late).await)? {
            return Err(unfit("takes requests that have expired", None));
        }
    }
    let delete = || signed(None, Duration::ZERO);
    match send_for_proof(store, key, Failure::is_transient, delete).await {
        Ok(()) => Ok(()),
        Err(failure) => Err(store.explain_refusal(failure).await),
    }
}

/// Tells a store that refuses all writes from one whose policy refuses only signed ones.
async fn refuses_writes(store: &dyn ExpiringRemovals, key: &str) -> bool {
    match store.put(key, "unsigned".into(), &PutCondition::None).await {
        Ok(_) => {
            let _or_left = store.delete(key, None).await;
            false
        }
        Err(failure) => failure.is_write_refusal(),
    }
}
