//! Checks the bucket at the start, and explains failures by setting.

use roadstead_objects::{Failure, ObjectDriver, list, without_retries};
use roadstead_storage_driver::StorePath;
use roadstead_storage_driver::layout::own;

/// Why the bucket cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("storage.s3.{setting}: {reason} ({details})")]
pub struct ProbeError {
    /// The setting that is most likely wrong.
    setting: &'static str,
    reason: String,
    /// The error of the store, or of the connection.
    details: String,
}

/// Lists the driver's bucket, which has this name. An error names the setting that is most likely wrong.
pub async fn probe(driver: &ObjectDriver, bucket: &str) -> Result<(), ProbeError> {
    let (service, keys) = (driver.service(), &driver.service().bucket().keys);
    let listed = list::first_key(service, &keys.directory(&StorePath::root())).await;
    listed.map_err(|failure| explained(bucket, failure))?;
    // Each server writes or deletes the claim, so the answer shows whether the bucket keeps versions.
    let _any_answer = without_retries(service.head(&keys.file(&own::SERVER))).await;
    Ok(())
}

fn explained(bucket: &str, failure: Failure) -> ProbeError {
    let (setting, reason) = match (failure.code.as_str(), failure.status) {
        ("NoSuchBucket" | "InvalidBucketName", _) => (
            "bucket",
            format!("there is no bucket {bucket} in this region"),
        ),
        ("InvalidAccessKeyId" | "InvalidToken" | "ExpiredToken" | "TokenRefreshRequired", _) => {
            ("accesskey", "the store does not take this key".to_owned())
        }
        ("SignatureDoesNotMatch", _) => (
            "secretkey",
            "the store finds that it does not belong to the accesskey".to_owned(),
        ),
        (
            "AuthorizationHeaderMalformed"
            | "PermanentRedirect"
            | "AuthorizationQueryParametersError",
            _,
        )
        | (_, Some(301)) => (
            "region",
            format!("the bucket {bucket} is in another region"),
        ),
        ("RequestTimeTooSkewed", _) => ("accesskey", "this machine's clock is wrong".to_owned()),
        _ if failure.lacks_permission() => (
            "bucket",
            format!(
                "the bucket {bucket} may not be listed with these credentials: they need s3:ListBucket"
            ),
        ),
        (_, None) => unanswered(&failure),
        ("", Some(400)) => (
            "regionendpoint",
            "the answer is not a store's; write https:// before the address of a store with TLS"
                .to_owned(),
        ),
        _ => ("bucket", format!("the bucket {bucket} cannot be listed")),
    };
    ProbeError {
        setting,
        reason,
        details: failure.into_error().to_string(),
    }
}

/// Known causes of unanswered requests: a word of the error, the setting, and the reason.
const CAUSES: [(&str, &str, &str); 7] = [
    (
        "is not the store's",
        "regionendpoint",
        "something else than a store answers at this address",
    ),
    (
        "InvalidContentType",
        "regionendpoint",
        "the store speaks plain HTTP: write http:// before its address, or secure: false",
    ),
    (
        "UnknownIssuer",
        "regionendpoint",
        "the store's certificate is signed by an authority that this machine does not know: name the file with the \
         authority's certificate in AWS_CA_BUNDLE",
    ),
    (
        "not valid for name",
        "regionendpoint",
        "the store's certificate is for another name than the one in its address",
    ),
    (
        "feature(s) enabled: sso",
        "accesskey",
        "the AWS profile signs in through a browser (sso), which a server cannot: use a profile with keys, a role or a \
         credential_process",
    ),
    (
        "profile",
        "accesskey",
        "the AWS profile gives no credentials",
    ),
    (
        "credentials",
        "accesskey",
        "there are no credentials in the configuration, the environment or an AWS profile, and this machine is given none; \
         a container on EC2 is given them if the hop limit of the instance's metadata is 2 or more",
    ),
];

fn unanswered(failure: &Failure) -> (&'static str, String) {
    let known = CAUSES
        .iter()
        .find(|(word, ..)| failure.message.contains(word));
    let (setting, reason) = known.map_or(
        ("regionendpoint", "the store cannot be reached"),
        |(_, setting, reason)| (*setting, *reason),
    );
    (setting, reason.to_owned())
}
