//! Requests that [expire](roadstead_objects::fence): fenced writes, and fenced removals, since S3 cannot be relied
//! on to delete on a condition.

use std::error::Error;
use std::io;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use http::Method;
use http::header::{IF_MATCH, RETRY_AFTER};
use http_body_util::{BodyExt as _, Full, Limited};
use roadstead_objects::expiring_removals::ExpiringRemovals;
use roadstead_objects::fence::{
    EXPIRY, LIFETIME, TIMEOUT, TOO_SKEWED, is_required, may_retry, validity,
};
use roadstead_objects::signing::unsigned;
use roadstead_objects::{Failure, SignatureValidity, SignedRequest, probe_key, xml_element};
use roadstead_storage_driver::StoreError;
use roadstead_util::error_chain;

use crate::failure::{classified, describe};
use crate::service::S3Service;
use crate::sign;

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
        |it: &Failure| it.lacks_permission() && !it.names_lack_of_space() && !may_retry(it);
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
    let sent = send_once(
        store,
        &key,
        sign::delete(store, &key, None, valid).await?,
        true,
    )
    .await;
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
    let may_be_absent = is_delete && !request.headers().contains_key(IF_MATCH);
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
    if matches!(status, 200..300) || (status == 404 && may_be_absent) {
        return Ok(());
    }
    let body = String::from_utf8_lossy(&body);
    let (code, message) = (xml_element(&body, "Code"), xml_element(&body, "Message"));
    let pause = head.headers.get(RETRY_AFTER);
    let refused = classified(Failure::refused(&what, status, code, message));
    Err(refused.with_retry_after(pause.and_then(|pause| pause.to_str().ok())))
}

#[async_trait]
impl ExpiringRemovals for S3Service {
    async fn sign_delete(
        &self,
        key: &str,
        version: Option<&str>,
        validity: SignatureValidity,
    ) -> Result<SignedRequest, Failure> {
        sign::delete(self, key, version, validity).await
    }

    async fn explain_refusal(&self, failure: Failure) -> StoreError {
        explain(self, failure).await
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
