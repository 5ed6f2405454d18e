//! URLs for clients that read from the store directly, for a limited time.

use std::time::Duration;

use aws_sdk_s3::presigning::PresigningConfig;
use roadstead_storage_driver::{StoreError, StorePath, UrlMethod};

use crate::failure::S3Failure;
use crate::store::Bucket;

pub(crate) async fn presign(
    store: &Bucket,
    path: &StorePath,
    fetch: UrlMethod,
    valid: Duration,
) -> Result<String, StoreError> {
    let key = store.keys.file(path);
    let odd = |message: String| S3Failure::odd("presign", &key, message).other();
    let mut config = PresigningConfig::builder().expires_in(valid);
    // The store checks the expiry by its own clock. If its answers have no date, this machine's clock has to do.
    if let Ok(time) = store.time().await {
        config = config.start_time(time);
    }
    let config = config.build().map_err(|error| odd(error.to_string()))?;
    let signer = &store.clients.signer;
    let signed = match fetch {
        UrlMethod::Get => {
            let get = signer.get_object().bucket(&store.name).key(&key);
            let signed = get.presigned(config).await;
            signed.map_err(|error| S3Failure::of("presign", &key, &error).other())?
        }
        UrlMethod::Head => {
            let head = signer.head_object().bucket(&store.name).key(&key);
            let signed = head.presigned(config).await;
            signed.map_err(|error| S3Failure::of("presign", &key, &error).other())?
        }
    };
    Ok(signed.uri().to_owned())
}
