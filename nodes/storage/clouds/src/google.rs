//! Requests to Google Cloud Storage.

mod answers;
mod connect;
mod federation;
mod join;
mod login;
mod service;
mod sign;
mod upload;

use std::collections::HashMap;

use http::HeaderValue;
use http::header::AUTHORIZATION;
use object_store::client::HttpRequest;
use object_store::gcp::GoogleCloudStorage;
use parking_lot::Mutex;
use roadstead_objects::{Bucket, Failure, RunningMd5, escaped};

use crate::call::{Call, bearer, no_credentials};
use crate::client::{Answer, StoreClient};

pub use connect::{connect_gcs, connect_gcs_unchecked, validate_gcs};
pub use login::LoginFault;

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// A bucket.
#[derive(Debug)]
pub(crate) struct GoogleService {
    bucket: Bucket,
    client: StoreClient,
    /// Scheme and host.
    url: String,
    name: String,
    /// The credentials, and signatures.
    account: GoogleCloudStorage,
    rights: LoginRights,
    /// Of the unfinished objects, by key.
    checksums: Mutex<HashMap<String, RunningMd5>>,
}

/// The permissions of the login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LoginRights {
    /// Send requests without a token.
    Anonymous,
    /// Send requests with a token, but not sign them.
    Unsigned,
    /// Also have Google sign them.
    SignedByGoogle,
    /// Sign them with its own key.
    OwnKey,
}

impl GoogleService {
    /// The URL of an object's facts; of the bucket's listing for an empty key.
    fn object(&self, key: &str) -> String {
        let (url, bucket) = (&self.url, escaped(&self.name));
        match key {
            "" => format!("{url}/storage/v1/b/{bucket}/o"),
            key => format!("{url}/storage/v1/b/{bucket}/o/{}", escaped(key)),
        }
    }

    /// The URL for a new object.
    fn upload(&self, kind: &str, key: &str) -> String {
        let (url, bucket) = (&self.url, escaped(&self.name));
        let key = escaped(key);
        format!("{url}/upload/storage/v1/b/{bucket}/o?uploadType={kind}&name={key}")
    }

    /// Authorizes and sends a request.
    async fn call(&self, what: String, call: Call) -> Result<Answer, Failure> {
        let make = || async { self.authorized(&what, call.clone()).await };
        self.client.call(self, &what, call.timeout(), make).await
    }

    async fn authorized(&self, what: &str, call: Call) -> Result<HttpRequest, Failure> {
        let mut request = call.request(what)?;
        if self.rights != LoginRights::Anonymous {
            let credential = self.account.credentials().get_credential().await;
            let credential = credential.map_err(|error| no_credentials(what, &error))?;
            let token = bearer(what, &credential.bearer)?;
            request.headers_mut().insert(AUTHORIZATION, token);
        }
        Ok(request)
    }
}
