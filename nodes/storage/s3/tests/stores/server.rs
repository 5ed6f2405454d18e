//! A bucket at `SeaweedFS` for one test.

use roadstead_config::{S3Credentials, S3Settings, Secret};
use roadstead_objects::ObjectDriver;
pub(crate) use roadstead_tests::seaweed::{ADMIN, READER};
use roadstead_tests::seaweed::{Seaweed as Server, bucket};

pub(crate) struct Seaweed {
    _server: Server,
    endpoint: String,
}

impl Seaweed {
    /// A server with an empty bucket.
    pub(crate) async fn start() -> Self {
        let started = tokio::task::spawn_blocking(Server::start).await;
        let server = started.expect("SeaweedFS starts");
        Self {
            endpoint: format!("http://{}", server.addr()),
            _server: server,
        }
    }

    /// Settings for one root in the bucket.
    pub(crate) fn options(&self, root: &str) -> S3Settings {
        S3Settings {
            endpoint: Some(self.endpoint.clone()),
            force_path_style: true,
            root: root.to_owned(),
            credentials: Some(credentials(ADMIN)),
            ..S3Settings::new(bucket())
        }
    }

    pub(crate) fn endpoint(&self) -> &str {
        &self.endpoint
    }

    pub(crate) async fn driver(&self, root: &str) -> ObjectDriver {
        roadstead_s3::connect(&self.options(root), None)
            .await
            .expect("a driver")
    }
}

pub(crate) fn credentials((access, secret): (&str, &str)) -> S3Credentials {
    S3Credentials {
        access_key: Secret::from(access.to_owned()).into(),
        secret_key: Secret::from(secret.to_owned()).into(),
        session_token: None,
    }
}
