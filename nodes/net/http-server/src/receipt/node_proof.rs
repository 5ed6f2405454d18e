//! A node's proof that it belongs to a gateway's cluster: the first exchange on each connection between them.
//!
//! ```text
//! gateway: HEAD /v2/   X-Roadstead-Challenge: nonce;signature[;signature with the new secret]
//! node:    200         X-Roadstead-Proof: signature
//! others:  403         X-Roadstead-Proof: none
//! ```
//! Signatures cover their purpose, the nonce, the cluster's id and the node's advertised address. The last two are not
//! sent, and are empty if the gateway does not know them. A node signs only in response to a valid signature.

use std::sync::Arc;

use axum::body::Body;
use hmac::{Hmac, Mac as _};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use parking_lot::RwLock;
use roadstead_listen::NodeTls;
use roadstead_util::hex;
use sha2::Sha256;

use super::{ReceiptKey, bytes};

/// The header of a gateway's challenge.
pub const NODE_CHALLENGE: HeaderName = HeaderName::from_static("x-roadstead-challenge");

/// The header of the response.
pub const NODE_PROOF: HeaderName = HeaderName::from_static("x-roadstead-proof");

/// The purposes differ, so that a challenge is not its own proof.
const CHALLENGE: &str = "node challenge 1";
const PROOF: &str = "node proof 1";

/// Enough for a nonce and two signatures. It bounds the work for a request without credentials.
const MAX_BYTES: usize = 256;

/// The signed values of one exchange.
#[derive(Debug, Clone, Copy)]
pub struct NodeChallenge<'a> {
    pub nonce: &'a str,
    pub cluster: &'a str,
    pub address: &'a str,
}

impl NodeChallenge<'_> {
    /// The value of [`NODE_CHALLENGE`].
    pub fn write(&self, key: &ReceiptKey) -> String {
        let signatures: Vec<_> = key.keys().map(|key| self.sign(key, CHALLENGE)).collect();
        format!("{};{}", self.nonce, signatures.join(";"))
    }

    /// Verifies the value of [`NODE_PROOF`].
    pub fn accepts(&self, key: &ReceiptKey, proof: &HeaderValue) -> bool {
        let proof = proof.to_str().unwrap_or_default();
        self.signer(key, PROOF, proof).is_some()
    }

    fn signer<'k>(
        &self,
        key: &'k ReceiptKey,
        purpose: &str,
        signature: &str,
    ) -> Option<&'k Hmac<Sha256>> {
        let signature = bytes(signature)?;
        key.keys()
            .find(|key| self.mac(key, purpose).verify_slice(&signature).is_ok())
    }

    fn sign(&self, key: &Hmac<Sha256>, purpose: &str) -> String {
        hex(&self.mac(key, purpose).finalize().into_bytes())
    }

    fn mac(&self, key: &Hmac<Sha256>, purpose: &str) -> Hmac<Sha256> {
        let text = [purpose, self.nonce, self.cluster, self.address].join("\n");
        key.clone().chain_update(text)
    }
}

/// The key, address and cluster with which a node answers challenges.
#[derive(Debug)]
pub struct NodeIdentity {
    key: ReceiptKey,
    address: String,
    /// For the connections of other nodes.
    pub(crate) tls: Option<NodeTls>,
    /// A node that has started without a quorum may join the successor of a lost metadata service.
    clusters: RwLock<Vec<String>>,
}

impl NodeIdentity {
    pub fn new(key: ReceiptKey, address: String, tls: Option<NodeTls>) -> Arc<Self> {
        let clusters = RwLock::new(vec![String::new()]);
        Arc::new(Self {
            key,
            address,
            tls,
            clusters,
        })
    }

    /// The advertised address.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The id of the cluster that was added last.
    pub fn cluster(&self) -> Option<String> {
        self.clusters.read().last().cloned()
    }

    /// Adds the id of a cluster whose storage the node serves.
    pub fn add_cluster(&self, id: String) {
        self.clusters.write().push(id);
    }

    fn prove(&self, challenge: &str) -> Option<HeaderValue> {
        let (nonce, signatures) = challenge.split_once(';')?;
        let clusters = self.clusters.read();
        let mut candidates = clusters.iter().rev().flat_map(|cluster| {
            [self.address.as_str(), ""].map(|address| NodeChallenge {
                nonce,
                cluster,
                address,
            })
        });
        candidates.find_map(|own| {
            let mut signatures = signatures.split(';');
            let key = signatures.find_map(|it| own.signer(&self.key, CHALLENGE, it))?;
            own.sign(key, PROOF).try_into().ok()
        })
    }
}

/// The response, if the request is a challenge. A server that is no node refuses it, so a gateway forwards none.
pub fn answer_challenge<B>(
    node: Option<&NodeIdentity>,
    request: &Request<B>,
) -> Option<Response<Body>> {
    if request.method() != Method::HEAD {
        return None;
    }
    let challenge = request.headers().get(NODE_CHALLENGE)?.to_str().ok();
    let challenge = challenge.filter(|text| text.len() <= MAX_BYTES);
    let (status, proof) = match challenge.and_then(|it| node?.prove(it)) {
        Some(proof) => (StatusCode::OK, proof),
        None => (StatusCode::FORBIDDEN, HeaderValue::from_static("none")),
    };
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response.headers_mut().insert(NODE_PROOF, proof);
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ASKED: NodeChallenge<'static> = NodeChallenge {
        nonce: "1",
        cluster: "c",
        address: "a:1",
    };

    fn prove(key: &ReceiptKey, challenge: &str) -> Option<HeaderValue> {
        let node = NodeIdentity::new(key.clone(), "a:1".to_owned(), None);
        node.add_cluster("c".to_owned());
        node.prove(challenge)
    }

    #[test]
    fn a_proof_is_frozen_and_valid_for_one_challenge() {
        let key = ReceiptKey::of(b"secret");
        let signature = "81798d345ec196c3e8c72cbe4f98983a033c783fba6953799f8e6a08243e5fc6";
        assert_eq!(ASKED.write(&key), format!("1;{signature}"));
        let proof = prove(&key, &ASKED.write(&key)).unwrap();
        assert_eq!(
            proof,
            "c0cfdca171c0e98eb1510134b2273edb73750e3fe3d20b637bd9b1dbac1cfc4e"
        );
        assert!(ASKED.accepts(&key, &proof));
        assert!(
            !NodeChallenge {
                nonce: "2",
                ..ASKED
            }
            .accepts(&key, &proof)
        );
        assert!(!ASKED.accepts(&key, &HeaderValue::from_static(signature)));
    }

    #[test]
    fn a_node_answers_only_for_its_secrets_its_cluster_and_its_address() {
        let (old, new) = (ReceiptKey::of(b"old"), ReceiptKey::of(b"new"));
        let both = ReceiptKey::changing(b"new", Some(b"old"));
        for (gateway, node) in [(&old, &both), (&new, &both), (&both, &old), (&both, &new)] {
            assert!(ASKED.accepts(gateway, &prove(node, &ASKED.write(gateway)).unwrap()));
        }
        assert_eq!(prove(&old, &ASKED.write(&new)), None);
        for (cluster, address, is_own) in [("", "", true), ("d", "a:1", false), ("c", "b:1", false)]
        {
            let asked = NodeChallenge {
                cluster,
                address,
                ..ASKED
            };
            assert_eq!(prove(&old, &asked.write(&old)).is_some(), is_own);
        }
    }
}
