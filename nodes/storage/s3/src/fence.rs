//! Presigned requests, which [expire](roadstead_objects::fence): fenced writes, and fenced removals, since S3 cannot be relied
//! on to delete on a condition.

use std::error::Error;
use std::io;
use std::time::Duration;

use aws_sdk_s3::presigning::PresigningConfig;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::Method;
use http::header::RETRY_AFTER;
use http_body_util::{BodyExt as _, Full, Limited};
use roadstead_objects::fence::{
    EXPIRY, LIFETIME, RETRIES, TIMEOUT, is_accepted, may_retry, send_for_proof, unfit, validity,
};
use roadstead_objects::{
    AT_ONCE, Failure, FailureCause, ObjectWrite, PutCondition, SignatureValidity, SignedRequest,
    StoreAttempts, all_unordered, list, xml_element,
};
use roadstead_storage_driver::{RemovalOutcome, StillAllowed, StoreError, StorePath};
use roadstead_util::{error_chain, scaled};
use tokio::time::Instant;

use crate::failure::{classified, describe, failed, invalid};
use crate::objects::put_request;
use crate::service::S3Service;

/// Keys removed per check of the fence.
const REMOVED_AT_ONCE: usize = 256;

/// The maximum size of a response to a signed request: its body is an error, or empty.
const RESPONSE_LIMIT: usize = 64 << 10;

const SIGN: &str = "sign";

fn config(key: &str, validity: SignatureValidity) -> Result<PresigningConfig, Failure> {
    let config = PresigningConfig::builder().start_time(validity.since);
    let config = config.expires_in(validity.lifetime).build();
    config.map_err(|error| invalid(SIGN, key, error.to_string()))
}

pub(crate) async fn sign_put(
    store: &S3Service,
    write: &ObjectWrite<'_>,
    validity: SignatureValidity,
) -> Result<SignedRequest, Failure> {
    let (client, key) = (&store.clients.quick, write.key);
    let put = put_request(store, client, key, &write.content, &write.condition).await;
    match put.presigned(config(key, validity)?).await {
        Ok(signed) => Ok(signed.into_http_1x_request(write.content.clone())),
        Err(error) => Err(failed(SIGN, key, &error).with_cause(FailureCause::Credentials)),
    }
}

async fn sign_delete(
    store: &S3Service,
    key: &str,
    validity: SignatureValidity,
) -> Result<SignedRequest, Failure> {
    let delete = store.clients.quick.delete_object().bucket(&store.name);
    let signed = delete.key(key).presigned(config(key, validity)?).await;
    let signed = signed.map_err(|error| failed(SIGN, key, &error))?;
    Ok(signed.into_http_1x_request(Bytes::new()))
}

/// Sends a signed request, without retries.
pub(crate) async fn send(
    store: &S3Service,
    key: &str,
    request: SignedRequest,
) -> Result<(), Failure> {
    let is_delete = request.method() == Method::DELETE;
    let what = describe(
        if is_delete {
            "DeleteObject"
        } else {
            "PutObject"
        },
        key,
    );
    let exchange = tokio::time::timeout(TIMEOUT, async {
        let request = request.map(Full::new);
        let response = store.clients.connection.send(request).await?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, RESPONSE_LIMIT);
        Ok::<_, Box<dyn Error + Send + Sync>>((head, body.collect().await?.to_bytes()))
    });
    let response = exchange.await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let (head, body) = response
        .map_err(|error| Failure::lost(&what, io::ErrorKind::NotConnected, error_chain(&*error)))?;
    let status = head.status.as_u16();
    if matches!(status, 200..300) || (status == 404 && is_delete) {
        return Ok(());
    }
    let body = String::from_utf8_lossy(&body);
    let (code, message) = (xml_element(&body, "Code"), xml_element(&body, "Message"));
    let pause = head.headers.get(RETRY_AFTER);
    let refused = classified(Failure::refused(&what, status, code, message));
    Err(refused.with_retry_after(pause.and_then(|pause| pause.to_str().ok())))
}

/// Removes the content of directories while `still` allows it.
pub(crate) async fn remove(
    store: &S3Service,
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
    store: &S3Service,
    keys: &[String],
    still: StillAllowed<'_>,
) -> Result<(), StoreError> {
    let mut lost = None;
    let attempts = || StoreAttempts::new(&store.clients.connection, RETRIES);
    let mut keys: Vec<_> = keys.iter().map(|key| (key.clone(), attempts())).collect();
    loop {
        let validity = validity(store, scaled(LIFETIME)).await;
        let validity = validity.map_err(Failure::writing)?;
        let mut requests = Vec::with_capacity(keys.len());
        for (key, mut attempts) in std::mem::take(&mut keys) {
            let signed = sign_delete(store, &key, validity).await;
            let signed = signed.map_err(Failure::writing)?;
            requests.push(async move {
                let what = describe("DeleteObject", &key);
                let sent = attempts.once(&what, Box::pin(send(store, &key, signed)));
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
                    if failure.status.is_none() {
                        lost = Some(Instant::now());
                    }
                    keys.push((key, attempts));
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
        tokio::time::sleep_until(lost + scaled(EXPIRY)).await;
    }
    Ok(())
}

/// Tests whether the store accepts signed requests, and refuses expired ones.
pub(crate) async fn prove(store: &S3Service, key: &str) -> Result<(), StoreError> {
    // Without content, a removal.
    let sign = |content: Option<&'static str>, age: Duration| async move {
        let mut valid = validity(store, LIFETIME).await?;
        valid.since -= age;
        let Some(content) = content else {
            return sign_delete(store, key, valid).await;
        };
        let write = ObjectWrite::new(key, content.into(), PutCondition::None);
        sign_put(store, &write, valid).await
    };
    let put = || sign(Some("in time"), Duration::ZERO);
    let sent = send_for_proof(store, key, Failure::is_transient, put).await;
    let reason = "refuses requests that are signed in their URL";
    let contents: &[_] = match sent {
        Ok(()) => &[Some("too late"), None],
        // A full bucket can show only on removals that signatures expire.
        Err(failure) if failure.cause == FailureCause::Full => &[None],
        Err(failure) => return Err(unfit(reason, Some(failure))),
    };
    for &content in contents {
        let late = || sign(content, EXPIRY);
        if is_accepted(send_for_proof(store, key, Failure::is_transient, late).await)? {
            return Err(unfit("takes requests that have expired", None));
        }
    }
    let delete = || sign(None, Duration::ZERO);
    let sent = send_for_proof(store, key, Failure::is_transient, delete).await;
    let reason = "refuses removals that are signed in their URL";
    sent.map_err(|failure| unfit(reason, Some(failure)))
}
