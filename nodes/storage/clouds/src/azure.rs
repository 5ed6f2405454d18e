//! Requests to Azure Blob Storage.

mod answers;
mod append;
mod blocks;
mod connect;
mod join;
mod sas;
mod service;
mod signed;

use http::header::{AUTHORIZATION, IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, HeaderName, HeaderValue};
use object_store::azure::{AzureAuthorizer, AzureCredential, AzureCredentialProvider};
use object_store::client::HttpRequest;
use roadstead_objects::{Bucket, Failure, PutCondition, escaped_path};

use crate::call::{Call, bearer, no_credentials, value};
use crate::client::{Answer, StoreClient, refusal};

pub use connect::{connect_azure, connect_azure_unchecked, validate_azure};

/// The version of the service that the requests are written for.
const VERSION: &str = "2023-11-03";

const MS_VERSION: HeaderName = HeaderName::from_static("x-ms-version");
const BLOB_TYPE: HeaderName = HeaderName::from_static("x-ms-blob-type");
const BLOB_CONTENT_TYPE: HeaderName = HeaderName::from_static("x-ms-blob-content-type");
const COPY_SOURCE: HeaderName = HeaderName::from_static("x-ms-copy-source");
const SOURCE_AUTHORIZATION: HeaderName = HeaderName::from_static("x-ms-copy-source-authorization");
const SOURCE_IF_MATCH: HeaderName = HeaderName::from_static("x-ms-source-if-match");

const ALTERED: &str = "Azure drops the dots at the end of each part of a name";

/// A container.
#[derive(Debug)]
pub(crate) struct AzureService {
    bucket: Bucket,
    client: StoreClient,
    account: String,
    container: String,
    /// The account's.
    url: String,
    credentials: AzureCredentialProvider,
    signer: sas::SasSigner,
}

fn condition_headers(condition: &PutCondition) -> HeaderMap {
    let mut headers = HeaderMap::new();
    match condition {
        PutCondition::None => None,
        PutCondition::IsAbsent => headers.insert(IF_NONE_MATCH, HeaderValue::from_static("*")),
        PutCondition::HasVersion(version) => headers.insert(IF_MATCH, tag(version)),
    };
    headers
}

/// An entity tag, as conditions name it.
fn tag(version: &str) -> HeaderValue {
    value(&format!("\"{version}\""))
}

/// Azure drops the dots at the end of each component of a name: a request for `stable./link` reaches `stable/link`.
fn is_altered(key: &str) -> bool {
    key.contains("./") || key.ends_with('.')
}

/// No object has a name that Azure alters.
fn may_exist(key: &str) -> Result<(), Failure> {
    if is_altered(key) {
        let what = format!("azure find {key}");
        return Err(refusal(&what, 404, "BlobNotFound", ALTERED));
    }
    Ok(())
}

/// A write under a name that Azure alters would replace another object.
fn may_write(key: &str) -> Result<(), Failure> {
    if is_altered(key) {
        let what = format!("azure put {key}");
        return Err(refusal(&what, 400, "InvalidUri", ALTERED));
    }
    Ok(())
}

impl AzureService {
    /// The URL of an object; of the container for an empty key.
    fn object(&self, key: &str) -> String {
        let (url, container) = (&self.url, &self.container);
        match key {
            "" => format!("{url}/{container}"),
            key => format!("{url}/{container}/{}", escaped_path(key)),
        }
    }

    /// Authorizes and sends a request.
    async fn call(&self, what: String, call: Call) -> Result<Answer, Failure> {
        let make = || async { self.authorized(&what, call.clone()).await };
        self.client.call(self, &what, call.timeout(), make).await
    }

    async fn authorized(&self, what: &str, call: Call) -> Result<HttpRequest, Failure> {
        let version = HeaderValue::from_static(VERSION);
        let mut request = call.header(MS_VERSION, version).request(what)?;
        let credential = self.credentials.get_credential().await;
        let credential = credential.map_err(|error| no_credentials(what, &error))?;
        if let AzureCredential::BearerToken(token) = &*credential {
            let (headers, token) = (request.headers_mut(), bearer(what, token)?);
            if let Some(for_source) = headers.get_mut(SOURCE_AUTHORIZATION) {
                for_source.clone_from(&token);
            }
            headers.insert(AUTHORIZATION, token);
            return Ok(request);
        }
        let authorizer = AzureAuthorizer::new(&credential, &self.account);
        let authorized = authorizer.try_authorize(&mut request);
        authorized.map_err(|error| no_credentials(what, &error))?;
        Ok(request)
    }
}
