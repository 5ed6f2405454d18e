//! Challenges the process behind a new connection to prove that it is a node of this cluster.

use std::io;
use std::time::Duration;

use axum::body::Body;
use http::{Request, header};
use roadstead_config::{ClusterCredentials, Config, GatewaySettings};
use roadstead_http_server::{GATEWAY_AGENT, NODE_CHALLENGE, NODE_PROOF, NodeChallenge, ReceiptKey};
use uuid::Uuid;

use super::UpstreamConnection;
use crate::discovery::ExpectedProof;

/// The key of challenges and proofs. With `cluster.tls` it is no secret, and a proof rests on the cluster's random id.
pub fn proof_key(config: &Config) -> ReceiptKey {
    let cluster = config.cluster.as_ref();
    match cluster.map(|it| (&it.credentials, it.previous_secret.as_ref())) {
        Some((Some(ClusterCredentials::Secret(secret)), previous)) => {
            let previous = previous.map(|previous| previous.expose().as_bytes());
            ReceiptKey::changing(secret.expose().as_bytes(), previous)
        }
        _ => ReceiptKey::of(&[]),
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the process at this address does not prove that it is a node of this cluster: another program has taken the \
     address, or cluster.advertise or cluster.secret is wrong"
)]
pub(crate) struct ForeignProcess;

#[derive(Debug, Clone)]
pub(super) struct Challenger {
    key: ReceiptKey,
    path: String,
    timeout: Duration,
}

impl Challenger {
    pub(super) fn new(config: &Config, settings: &GatewaySettings) -> Self {
        Self {
            key: proof_key(config),
            path: format!("{}v2/", config.http.prefix),
            timeout: settings.health.timeout.max(settings.timeouts.connect),
        }
    }

    /// Returns whether the connection takes another request.
    pub(super) async fn verify(
        &self,
        connection: &mut UpstreamConnection,
        host: &str,
        expected: &ExpectedProof,
    ) -> io::Result<bool> {
        let challenge = NodeChallenge {
            nonce: &Uuid::new_v4().simple().to_string(),
            cluster: expected.cluster.as_deref().unwrap_or_default(),
            address: if expected.is_advertised { host } else { "" },
        };
        let request = Request::head(&self.path)
            .header(header::HOST, host)
            .header(header::USER_AGENT, GATEWAY_AGENT)
            .header(NODE_CHALLENGE, challenge.write(&self.key));
        let request = request.body(Body::empty()).map_err(io::Error::other)?;
        let exchange = async {
            let response = connection.sender.send(request).await;
            let response = response.map_err(|error| io::Error::other(error.into_error()))?;
            let proof = response.headers().get(NODE_PROOF);
            if !proof.is_some_and(|it| challenge.accepts(&self.key, it)) {
                return Err(io::Error::other(ForeignProcess));
            }
            Ok(connection.ready().await)
        };
        tokio::time::timeout(self.timeout, exchange).await?
    }
}
