//! Asks the peers whether they still have the images that `history forget` gives up here.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use roadstead_config::Config;
use roadstead_oci::{Digest, Name, Reference};
use roadstead_upstream::PullError;
use tokio::time::timeout;

use crate::peer::Peer;

/// Requests to a peer at a time, as in a listing.
const AT_ONCE: usize = 8;

/// A silent peer must not hold up the command, which may be needed to free a full disk.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

const REMEDY: &str = "run `roadstead history forget` and collect garbage there, too";

/// The peers that one command asks.
#[derive(Debug)]
pub struct PeerCopies {
    /// Those that have not failed.
    peers: Vec<Arc<Peer>>,
    /// A warning about sites that cannot be asked. It is given once.
    unknown: Option<String>,
}

impl PeerCopies {
    pub fn new(config: &Config) -> Self {
        let (peers, unknown) = match Peer::all(config) {
            Ok(peers) => {
                let is_only_source = config.replication.is_some()
                    && peers.iter().all(|peer| peer.settings.pull.is_empty());
                let warning = format!("sites that pull from this one keep their copies; {REMEDY}");
                (peers, is_only_source.then_some(warning))
            }
            Err(error) => {
                let warning =
                    format!("could not ask the peers for their copies ({error}); {REMEDY}");
                (Vec::new(), Some(warning))
            }
        };
        Self { peers, unknown }
    }

    /// A warning for each peer that has one of these manifests, or does not answer.
    pub async fn warnings(&mut self, name: &Name, manifests: &[Digest]) -> Vec<String> {
        if manifests.is_empty() {
            return Vec::new();
        }

        let mut warnings = Vec::from_iter(self.unknown.take());
        for peer in std::mem::take(&mut self.peers) {
            let site = &peer.name;
            match first_copy(&peer, name, manifests).await {
                Ok(None) => {}
                Ok(Some(image)) => warnings.push(format!(
                    "the peer {site} still keeps {image}, and serves it; {REMEDY}"
                )),
                Err(error) => {
                    warnings.push(format!(
                        "the peer {site} may still keep these images, and could not be asked ({error}); {REMEDY}"
                    ));
                    continue;
                }
            }
            self.peers.push(peer);
        }
        warnings
    }
}

/// The first of the manifests that the peer has, by its name there.
async fn first_copy(
    peer: &Peer,
    name: &Name,
    manifests: &[Digest],
) -> Result<Option<String>, PullError> {
    let Some(selection) = peer.rules.of_local(name) else {
        return Ok(None);
    };
    let remote = &selection.remote;

    for together in manifests.chunks(AT_ONCE) {
        let asked = together.iter().map(|digest| has(peer, remote, digest));
        let answers = try_join_all(asked).await?;

        if let Some(position) = answers.iter().position(|is_kept| *is_kept) {
            return Ok(Some(format!("{remote}@{}", together[position])));
        }
    }
    Ok(None)
}

async fn has(peer: &Peer, remote: &Name, digest: &Digest) -> Result<bool, PullError> {
    let reference = Reference::Digest(digest.clone());
    let found = Box::pin(peer.registry.find_manifest(remote, &reference));

    match timeout(ANSWER_WITHIN, found).await {
        Ok(Ok(())) => Ok(true),
        Ok(Err(PullError::NotFound)) => Ok(false),
        Ok(Err(error)) => Err(error),
        Err(_elapsed) => Err(PullError::Unavailable("it does not respond".to_owned())),
    }
}
