//! The cases for every store, on `MinIO`, Garage and Ceph.

use roadstead_config::S3Settings;
use roadstead_tests::ObjectStore as _;
use roadstead_tests::real_store::{KEYS, RealStore};
use roadstead_tests::seaweed::bucket;

use crate::server::credentials;
use crate::{cases, names};

/// Garage ignores conditions on writes, and Ceph 16 refuses those that hold. `MinIO` lists unfinished uploads only by their whole key, and removes them itself.
fn check(store: &RealStore, is_minio: bool) {
    let endpoint = format!("http://{}", store.addr());
    let options = |root: &str| S3Settings {
        endpoint: Some(endpoint.clone()),
        force_path_style: true,
        root: root.to_owned(),
        credentials: Some(credentials(KEYS)),
        ..S3Settings::new(bucket())
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(Box::pin(async {
        cases::contract_with(&options, false, is_minio).await;
        cases::keys(&options).await;
        cases::requests_of_a_push(&options).await;
        cases::joining(&options).await;
        cases::joining_goes_on(&options).await;
        if !is_minio {
            cases::abandoned_uploads(&options).await;
        }
        names::encoded(&options).await;
        cases::large_directories(&options).await;
        cases::fences(&options).await;
    }));
}

#[test]
#[ignore = "needs tests/setup --long"]
fn on_minio() {
    check(&RealStore::minio(false), true);
}

#[test]
#[ignore = "needs tests/setup --long"]
fn on_minio_with_versions() {
    check(&RealStore::minio(true), true);
}

#[test]
#[ignore = "needs tests/setup --long"]
fn on_garage() {
    check(&RealStore::garage(), false);
}

#[test]
#[ignore = "needs tests/setup --long"]
fn on_ceph() {
    check(&RealStore::ceph(), false);
}
