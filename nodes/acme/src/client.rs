//! The HTTP client of the ACME library.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use roadstead_http_client::{Client, ClientOptions, TlsTrust};

/// For one response. An authority that signs slowly answers "processing", and is asked again.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Bytes of a response at most: a certificate chain takes some ten thousand.
const RESPONSE_BYTES: usize = 1 << 20;

/// An order is a few requests in a row, and then nothing for months.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Requests to the certificate authority.
#[derive(Clone)]
pub(crate) struct AuthorityClient(Client);

impl AuthorityClient {
    pub(crate) fn new(trust: TlsTrust) -> Self {
        Self(Client::new(&ClientOptions {
            https_only: true,
            idle_timeout: IDLE_TIMEOUT,
            ..ClientOptions::new(trust)
        }))
    }
}

impl HttpClient for AuthorityClient {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.0.clone();
        Box::pin(async move {
            let response = client.fetch(request, RESPONSE_TIMEOUT, RESPONSE_BYTES);
            match response.await {
                Ok(response) => Ok(BytesResponse::from(response.map(Full::new))),
                Err(error) => Err(Error::Other(Box::new(error))),
            }
        })
    }
}
