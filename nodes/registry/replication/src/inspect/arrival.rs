//! Whether one image has arrived, for pipelines.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use roadstead_commands::ImageName;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_storage_driver::Driver;
use roadstead_upstream::PullError;
use tokio::time::timeout;

use super::completeness::StoredImages;
use crate::listing::{ListedImage, Listing};
use crate::peer::Peer;
use crate::records::Records;
use crate::rules::{Selection, TagChoice};

/// A peer that takes longer counts as silent. A look of `wait` has twice this time.
const PATIENCE: Duration = Duration::from_secs(5);

/// An image by its name at this site: `name`, `name:tag`, `name@digest` or `name:tag@digest`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedImage {
    pub name: Name,
    /// The digest if there is one, since a tag may move on at the peer.
    reference: Reference,
    tag: Option<Tag>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Arrival {
    /// The storage has the image whole, with its signatures and referrers.
    Arrived(Digest),
    /// The storage has the image with the named digest whole, but its peer is down, and may have further signatures.
    Stored(Digest),
    /// With the reason.
    Pending(String),
    /// No rule brings this image.
    NotSelected,
}

/// Compares an image with the peers whose rules select it. Without a digest, all peers that have the tag must agree.
pub async fn arrival(peers: &[Arc<Peer>], store: &Arc<dyn Driver>, image: &WantedImage) -> Arrival {
    let mut image = image.clone();
    if !peers.iter().any(|peer| image.selected_by(peer).is_some()) {
        image = image.without_host();
    }
    let (mut arrival, mut failure) = (Arrival::NotSelected, None);
    for peer in peers {
        let Some(selection) = image.selected_by(peer) else {
            continue;
        };
        let listing = Listing::new(peer, store);
        let stored = StoredImages::new(&listing, &selection, true);
        if let Some(digest) = Box::pin(stored_in_outage(&stored, &image)).await {
            arrival = Arrival::Stored(digest);
            continue;
        }
        match Box::pin(compare(&stored, &image)).await {
            Ok(Some(digest)) if matches!(image.reference, Reference::Digest(_)) => {
                return Arrival::Arrived(digest);
            }
            Ok(Some(digest)) => arrival = Arrival::Arrived(digest),
            Ok(None) if arrival == Arrival::NotSelected => {
                arrival = Arrival::Pending(format!("no peer has {image}"));
            }
            Ok(None) => {}
            Err(reason) => failure = Some(format!("peer {}: {reason}", peer.name)),
        }
    }
    failure.map_or(arrival, Arrival::Pending)
}

/// The named digest, if that image is whole here while the peer does not respond.
async fn stored_in_outage(stored: &StoredImages<'_>, image: &WantedImage) -> Option<Digest> {
    let Reference::Digest(digest) = &image.reference else {
        return None;
    };
    let (listing, selection) = (stored.listing, stored.selection);
    let wanted = ListedImage::new(image.tag.clone(), digest);
    stored.require(wanted).await.ok()?;
    let asking = listing.resolve(&selection.remote, &image.reference);
    let answer = timeout(PATIENCE, asking).await;
    matches!(answer, Err(_) | Ok(Err(PullError::Unavailable(_)))).then(|| digest.clone())
}

/// `None` if the peer lacks the image. The error is a failure, or the first difference.
async fn compare(stored: &StoredImages<'_>, image: &WantedImage) -> Result<Option<Digest>, String> {
    let (listing, selection) = (stored.listing, stored.selection);
    let resolved = listing.resolve(&selection.remote, &image.reference).await;
    let Some(resolved) = resolved.map_err(|error| error.to_string())? else {
        return Ok(None);
    };
    let wanted = ListedImage::new(image.tag.clone(), &resolved.digest);
    stored.require(wanted).await?;
    let listed = listing.repository(selection).await?;
    let records = Records::new(Arc::clone(listing.store));
    for attached in listed.attachments(&resolved.digest).await? {
        let key = attached.key();
        let Err(difference) = stored.require(attached).await else {
            continue;
        };
        // A referrer that was deleted here never arrives. The tag of a signature may have new content at the peer.
        let is_known = key.tag().is_none() && records.refresh().await.is_ok();
        if !(is_known && records.is_deleted(&selection.local, &key)) {
            return Err(difference);
        }
    }
    listing.peer.require_other_site().await?;
    Ok(Some(resolved.digest))
}

impl WantedImage {
    fn selected_by<'a>(&self, peer: &'a Peer) -> Option<Selection<'a>> {
        let selection = peer.rules.of_local(&self.name)?;
        let is_skipped = |tag| selection.tag(tag) == TagChoice::Skip;
        (!self.tag.as_ref().is_some_and(is_skipped)).then_some(selection)
    }

    /// A host without a port is also a valid beginning of a name.
    fn without_host(self) -> Self {
        let rest = self.name.as_str().split_once('/');
        let rest = rest.filter(|(host, _)| host.contains('.') || *host == "localhost");
        match rest.and_then(|(_, rest)| rest.parse().ok()) {
            Some(name) => Self { name, ..self },
            None => self,
        }
    }
}

impl FromStr for WantedImage {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let with_port = text.split_once('/').filter(|(host, _)| host.contains(':'));
        let text = with_port.map_or(text, |(_, rest)| rest);
        let parse = |text: &str| text.parse::<ImageName>().map_err(|error| error.to_string());
        let (whole, tagged) = (parse(text)?, parse(text.split('@').next().unwrap_or(text))?);
        let latest = || "latest".parse::<Reference>().map_err(|it| it.to_string());
        let reference = whole.reference.map_or_else(latest, Ok)?;
        let tag = match tagged.reference.as_ref().unwrap_or(&reference) {
            Reference::Tag(tag) => Some(tag.clone()),
            Reference::Digest(_) => None,
        };
        Ok(Self {
            name: whole.repository,
            reference,
            tag,
        })
    }
}

impl fmt::Display for WantedImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.name)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        match &self.reference {
            Reference::Digest(digest) => write!(f, "@{digest}"),
            Reference::Tag(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_named_as_for_docker() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for (text, expected) in [
            ("team/app", "team/app:latest"),
            ("localhost:5000/team/app:v1", "team/app:v1"),
            ("eu.example.com/team/app:v1", "team/app:v1"),
            ("app@DIGEST", "app@DIGEST"),
            ("eu.example.com:443/app:v1@DIGEST", "app:v1@DIGEST"),
        ] {
            let image: WantedImage = text.replace("DIGEST", &digest).parse().unwrap();
            let expected = expected.replace("DIGEST", &digest);
            assert_eq!(image.without_host().to_string(), expected);
        }
        for text in ["", "App", "app:", "app@sha256:0"] {
            assert!(text.parse::<WantedImage>().is_err(), "{text}");
        }
    }
}
