//! Checks the bucket at the start, and explains failures by setting.

use crate::failure::S3Failure;
use crate::list::S3Listing;
use crate::store::Bucket;

/// Why the bucket cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("storage.s3.{setting}: {reason} ({said})")]
pub struct ProbeError {
    /// The setting that is most likely wrong.
    setting: &'static str,
    reason: String,
    /// The error of the store, or of the connection.
    said: String,
}

/// Lists the bucket: the answer to a HEAD has no body, and so no reason.
pub(crate) async fn probe(store: &Bucket) -> Result<(), ProbeError> {
    let listing = S3Listing {
        prefix: store
            .keys
            .directory(&roadstead_storage_driver::StorePath::root()),
        page: 1,
        ..S3Listing::default()
    };
    let listed = listing.page(store, None).await;
    listed
        .map(drop)
        .map_err(|failure| explained(store, failure))
}

fn explained(store: &Bucket, failure: S3Failure) -> ProbeError {
    let bucket = &store.name;
    let (setting, reason) = match (failure.code(), failure.status()) {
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
        (_, Some(401 | 403)) => (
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
        said: failure.other().to_string(),
    }
}

/// Known causes of unanswered requests: a word of the error, the setting, and the reason.
const CAUSES: [(&str, &str, &str); 6] = [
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

fn unanswered(failure: &S3Failure) -> (&'static str, String) {
    let known = CAUSES.iter().find(|(word, ..)| failure.mentions(word));
    let (setting, reason) = known.map_or(
        ("regionendpoint", "the store cannot be reached"),
        |(_, setting, reason)| (*setting, *reason),
    );
    (setting, reason.to_owned())
}
