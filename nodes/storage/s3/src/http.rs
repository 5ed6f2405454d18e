//! The HTTP client of the AWS SDK.

use std::error::Error;
use std::time::Duration;

use aws_sdk_s3::config::{HttpClient, RuntimeComponents};
use aws_smithy_runtime_api::client::http::{
    HttpConnector as SdkConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpConnector,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use aws_smithy_types::body::SdkBody;
use aws_smithy_types::retry::ErrorKind;
use roadstead_objects::StoreConnection;

/// Sends the SDK's requests.
#[derive(Clone, Debug)]
pub(crate) struct Http {
    connection: StoreConnection,
    /// The timeout until a response begins, if the SDK sets one.
    response_timeout: Option<Duration>,
}

impl Http {
    pub(crate) fn new(connection: StoreConnection) -> Self {
        Self {
            connection,
            response_timeout: None,
        }
    }

    async fn send(self, request: HttpRequest) -> Result<HttpResponse, ConnectorError> {
        let request = request
            .try_into_http1x()
            .map_err(|error| ConnectorError::user(error.into()))?;
        let sent = self.connection.send(request);
        let response = match self.response_timeout {
            None => sent.await,
            Some(limit) => tokio::time::timeout(limit, sent)
                .await
                .map_err(|elapsed| ConnectorError::timeout(elapsed.into()))?,
        };
        HttpResponse::try_from(response.map_err(broken)?.map(SdkBody::from_body_1_x))
            .map_err(|error| ConnectorError::other(error.into(), Some(ErrorKind::ServerError)))
    }
}

/// The store did not respond: a retry may succeed, regardless of the cause.
fn broken(error: Box<dyn Error + Send + Sync>) -> ConnectorError {
    ConnectorError::other(error, Some(ErrorKind::TransientError))
}

impl HttpClient for Http {
    fn http_connector(
        &self,
        settings: &HttpConnectorSettings,
        _: &RuntimeComponents,
    ) -> SharedHttpConnector {
        let connect = settings
            .connect_timeout()
            .unwrap_or(StoreConnection::CONNECT_TIMEOUT);
        SharedHttpConnector::new(Self {
            response_timeout: settings.read_timeout().map(|read| connect + read),
            ..self.clone()
        })
    }
}

impl SdkConnector for Http {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        HttpConnectorFuture::new(self.clone().send(request))
    }
}
