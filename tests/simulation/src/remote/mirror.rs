//! The registry as a mirror of the remote one.

use std::time::Duration;

use roadstead_seeded::chance;
use tokio::time::sleep;

use super::push_new;
use crate::client::{Client, CopySource};
use crate::counts::count;
use crate::faults::Fault;
use crate::history::{check_service, succeeds_in_time};
use crate::image::{Repository, Tag};
use crate::operator;
use crate::site::{SETTLING, Site};
use crate::world::{clock, trace};

/// The default time for which a mirror serves a tag without asking its upstream.
pub(crate) const FRESHNESS: Duration = Duration::from_mins(5);

/// Five seconds for the upstream, and a moment for the storage and the network.
const SERVED_WITHIN: Duration = Duration::from_millis(5_500);

const OUTAGE: Duration = Duration::from_secs(10);

/// A cached image has to be served while the upstream fails, also after a restart.
pub(crate) async fn drill(site: &Site, remote: &Site) {
    let tag = Tag::new(Repository::Shared, "cached");
    let client = Client::behind_balancer(site);
    // A read-only node caches nothing.
    let pulls = async || match site.cluster.pick_node(true) {
        Some(node) => {
            Client::of_node(site, node)
                .pull_copy(CopySource::Mirror, &tag)
                .await
        }
        None => false,
    };

    if push_new(remote, &tag).await.is_none() || !succeeds_in_time(pulls).await {
        return trace::violated(&[tag.to_string()], "a mirror does not serve a new image");
    }
    sleep(SETTLING).await;

    site.skip(FRESHNESS * 2).await;
    if chance::one_in(2) {
        operator::restart_all(site).await;
        check_service(site).await;
    }

    let pulling = async {
        sleep(Duration::from_millis(100)).await;
        let began = clock::now();
        let image = client.resolve_copy(CopySource::Mirror, &tag).await;
        let took = clock::now().saturating_sub(began);
        match image {
            Some(image) => {
                took <= SERVED_WITHIN && client.pull_copied_parts(CopySource::Mirror, &image).await
            }
            None => false,
        }
    };
    let failing = Box::pin(Fault::RemoteOutage.happen(site, None, OUTAGE));
    let ((), is_served) = tokio::join!(failing, pulling);
    if is_served {
        count("mirror: serves a cached image in an outage");
    } else {
        let problem = "a mirror does not serve a cached image within five seconds of an outage";
        trace::violated(&[tag.to_string()], problem);
    }
}
