//! Signatures that expire: in a URL, or in a header where a policy forbids that.

use std::time::Duration;

use aws_sdk_s3::presigning::PresigningConfig;
use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings,
    UriPathNormalizationMode, sign,
};
use aws_sigv4::sign::v4::SigningParams;
use aws_smithy_runtime_api::box_error::BoxError;
use bytes::Bytes;
use roadstead_objects::{
    Failure, FailureCause, ObjectWrite, SignatureValidity, SignedRequest, probe_key,
};
use roadstead_storage_driver::UrlMethod;

use crate::failure::{failed, invalid};
use crate::objects::{etag, put_request};
use crate::service::S3Service;

pub(crate) const SIGN: &str = "sign";

/// S3 refuses a signature in a header whose date is older.
const HEADER_LIFETIME: Duration = Duration::from_mins(15);

fn config(key: &str, validity: SignatureValidity) -> Result<PresigningConfig, Failure> {
    let config = PresigningConfig::builder().start_time(validity.since);
    let config = config.expires_in(validity.lifetime).build();
    config.map_err(|error| invalid(SIGN, key, error.to_string()))
}

pub(crate) async fn put(
    store: &S3Service,
    write: &ObjectWrite<'_>,
    validity: SignatureValidity,
) -> Result<SignedRequest, Failure> {
    let (client, key) = (&store.clients.quick, write.key);
    let put = put_request(store, client, key, &write.content, &write.condition).await;
    let signed = put.presigned(config(key, validity)?).await;
    let signed =
        signed.map_err(|error| failed(SIGN, key, &error).with_cause(FailureCause::Credentials))?;
    let mut request = signed.into_http_1x_request(write.content.clone());
    request.extensions_mut().insert(validity);
    Ok(request)
}

pub(crate) async fn delete(
    store: &S3Service,
    key: &str,
    version: Option<&str>,
    validity: SignatureValidity,
) -> Result<SignedRequest, Failure> {
    let delete = store.clients.quick.delete_object().bucket(&store.name);
    let delete = delete.key(key).set_if_match(version.and_then(etag));
    let signed = delete.presigned(config(key, validity)?).await;
    let signed = signed.map_err(|error| failed(SIGN, key, &error))?;
    let mut request = signed.into_http_1x_request(Bytes::new());
    request.extensions_mut().insert(validity);
    Ok(request)
}

/// The same request with its signature in a header. That is dated back, so that it expires at the same time.
pub(crate) async fn in_header(
    store: &S3Service,
    mut request: SignedRequest,
) -> Result<SignedRequest, BoxError> {
    let valid: SignatureValidity = *request
        .extensions()
        .get()
        .ok_or("the request has no expiry")?;
    let url = request.uri().to_string();
    // The query has only the signature, and a hint for the SDK.
    let url = url.split_once('?').map_or(&*url, |(url, _)| url);
    let mut settings = SigningSettings::default();
    settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
    settings.percent_encoding_mode = PercentEncodingMode::Single;
    settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
    let identity = store.clients.credentials.current().await?.into();
    let region = store
        .clients
        .quick
        .config()
        .region()
        .ok_or("there is no region")?;
    let params = SigningParams::builder()
        .identity(&identity)
        .region(region.as_ref())
        .name("s3");
    let params = params.time(valid.since + valid.lifetime - HEADER_LIFETIME);
    let params = params.settings(settings).build()?.into();
    let headers = request.headers().iter();
    let headers = headers.filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
    let body = SignableBody::Bytes(request.body());
    let signable = SignableRequest::new(request.method().as_str(), url, headers, body)?;
    let (signature, _) = sign(signable, &params)?.into_parts();
    *request.uri_mut() = url.parse()?;
    signature.apply_to_request_http1x(&mut request);
    Ok(request)
}

pub(crate) async fn read_url(
    store: &S3Service,
    key: &str,
    method: UrlMethod,
    valid: SignatureValidity,
) -> Result<String, Failure> {
    // The registry tries this URL itself, and may not reach the store at the address of its clients.
    let is_own = key == probe_key(store);
    let client = if is_own {
        &store.clients.quick
    } else {
        &store.clients.signer
    };
    let signed = match method {
        UrlMethod::Get => {
            let get = client.get_object().bucket(&store.name).key(key);
            let signed = get.presigned(config(key, valid)?).await;
            signed.map_err(|error| failed(SIGN, key, &error))?
        }
        UrlMethod::Head => {
            let head = client.head_object().bucket(&store.name).key(key);
            let signed = head.presigned(config(key, valid)?).await;
            signed.map_err(|error| failed(SIGN, key, &error))?
        }
    };
    Ok(signed.uri().to_owned())
}
