//! Requests that [expire](roadstead_objects::fence): fenced writes, and fenced removals, since S3 cannot be relied
//! on to delete on a condition.

use std::error::Error;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use http::Method;
use http::header::RETRY_AFTER;
use http_body_util::{BodyExt as _, Full, Limited};
use roadstead_objects::fence::{
    EXPIRY, LIFETIME, RETRIES, TIMEOUT, TOO_SKEWED, is_accepted, is_required, may_retry, require,
    send_for_proof, unfit, validity,
};
use roadstead_objects::signing::unsigned;
use roadstead_objects::{
    AT_ONCE, Failure, FailureCause, ObjectWrite, PutCondition, SignedRequest, StoreAttempts,
    all_unordered, list, probe_key, xml_element,
};
use roadstead_storage_driver::{RemovalOutcome, StillAllowed, StoreError, StorePath};
use roadstead_util::{error_chain, scaled};
use tokio::time::Instant;

use crate::failure::{classified, describe};
use crate::service::S3Service;
use crate::sign;

/// Keys removed per check of the fence.
const REMOVED_AT_ONCE: usize = 256;

/// The maximum size of a response to a signed request: its body is an error, or empty.
const RESPONSE_LIMIT: usize = 64 << 10;

/// Sends a request that is signed in its URL, without retries. If a policy denies that, it is signed in a header instead, with
/// the same expiry. The form that has worked last comes first.
pub(crate) async fn send(
    store: &S3Service,
    key: &str,
    request: SignedRequest,
) -> Result<(), Failure> {
    let is_denied =
        |it: &Failure| it.lacks_permission() && it.cause != FailureCause::Full && !may_retry(it);
    let in_header = store.signs_in_header.load(Ordering::Relaxed);
    let denial = match Box::pin(send_once(store, key, request.clone(), in_header)).await {
        Err(failure) if is_denied(&failure) => failure,
        sent => return sent,
    };
    if in_header || Box::pin(headers_expire(store)).await? {
        match Box::pin(send_once(store, key, request, !in_header)).await {
            Err(failure) if is_denied(&failure) => {}
            sent => {
                return sent
                    .inspect(|()| store.signs_in_header.store(!in_header, Ordering::Relaxed));
            }
        }
    }
    Err(if is_required(store) {
        denial
    } else {
        unsigned(&denial.what, denial.details())
    })
}

/// Whether the store refuses a late removal, of a missing object, for the date in its header. Some allow a day.
async fn headers_expire(store: &S3Service) -> Result<bool, Failure> {
    let (key, mut valid) = (probe_key(store), validity(store, LIFETIME).await?);
    valid.since -= EXPIRY;
    let sent = send_once(store, &key, sign::delete(store, &key, valid).await?, true).await;
    match sent {
        Err(failure) if failure.is_transient() => Err(failure),
        sent => Ok(sent.is_err_and(|it| it.code == TOO_SKEWED)),
    }
}

async fn send_once(
    store: &S3Service,
    key: &str,
    mut request: SignedRequest,
    in_header: bool,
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
        if in_header {
            request = sign::in_header(store, request).await?;
        }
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
            let signed = sign::delete(store, &key, validity).await;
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
                Err(failure) if failure.cause == FailureCause::Unsigned => {
                    return Err(explain(store, failure).await);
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
    let signed = |content: Option<&'static str>, age: Duration| async move {
        let mut valid = validity(store, LIFETIME).await?;
        valid.since -= age;
        let Some(content) = content else {
            return sign::delete(store, key, valid).await;
        };
        let write = ObjectWrite::new(key, content.into(), PutCondition::None);
        sign::put(store, &write, valid).await
    };
    let put = || signed(Some("in time"), Duration::ZERO);
    let sent = send_for_proof(store, key, Failure::is_transient, put).await;
    let contents: &[_] = match sent {
        Ok(()) => &[Some("too late"), None],
        // A full bucket can show only on removals that signatures expire.
        Err(failure) if failure.cause == FailureCause::Full => &[None],
        Err(failure) => return Err(explain(store, failure).await),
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
        Err(failure) => Err(explain(store, failure).await),
    }
}

/// Says why neither form of signature fences a request. A transient failure does not show that.
async fn explain(store: &S3Service, failure: Failure) -> StoreError {
    if failure.is_transient() {
        return failure.into_error();
    }
    let mut what = "the store refuses requests that are signed in their URL".to_owned();
    if matches!(Box::pin(headers_expire(store)).await, Ok(false)) {
        what += ", and does not refuse a late signature in a header for its age, so nothing can stop a late removal";
    }
    what += "; to collect garbage, allow presigned PUT and DELETE requests in the bucket's policy";
    StoreError::other(what, failure.into_error())
}
