//! Two sites that copy each other's repositories.

use std::time::Duration;

use roadstead_replication::{Peer, verify};
use roadstead_seeded::chance;
use tokio::time::sleep;

use super::push_new;
use crate::cluster::wait_until;
use crate::counts::count;
use crate::faults::{cut, routes_to_remote};
use crate::image::{Repository, Tag};
use crate::inspection;
use crate::settings::Feature;
use crate::site::Site;
use crate::storage::traffic::Moment;
use crate::world::trace;

/// The longest pause between two requests to a peer that has failed, and the usual lag.
const CATCHES_UP_WITHIN: Duration = Duration::from_mins(2);

const OUTAGE: Duration = Duration::from_secs(20);

/// A full comparison is due after a day.
const COMPARED_EVERY: Duration = Duration::from_hours(25);

/// One direction of the replication.
#[derive(Clone, Copy)]
pub(crate) struct Link<'a> {
    pub(crate) origin: &'a Site,
    pub(crate) copy: &'a Site,
    /// One of the origin's repositories.
    repository: Repository,
}

/// None without a second site.
pub(crate) fn links(site: &Site) -> Vec<Link<'_>> {
    let Some(remote) = site
        .remote
        .as_deref()
        .filter(|_| site.cluster.settings.has(Feature::Sites))
    else {
        return Vec::new();
    };
    let link = |origin, copy, repository| Link {
        origin,
        copy,
        repository,
    };
    vec![
        link(site, remote, Repository::App),
        link(remote, site, Repository::Shared),
    ]
}

/// Each site has to get a tag that has moved at the other one during an outage, without a full comparison.
pub(crate) async fn drill(site: &Site) {
    for link in links(site) {
        let tag = Tag::new(link.repository, "during-outage");
        let has_arrived = || inspection::is_copied(link, &tag);
        push_new(link.origin, &tag).await;
        wait_until(CATCHES_UP_WITHIN, has_arrived).await;

        let moving = async {
            let pushed = push_new(link.origin, &tag).await;
            if differences(link).await.is_none() && !has_arrived() {
                let problem = format!("`replication verify` succeeds, although {tag} has moved");
                trace::violated(&[tag.to_string()], problem);
            }
            pushed
        };
        let ((), pushed) = tokio::join!(Box::pin(interrupt(site, link)), Box::pin(moving));

        if pushed.is_none() {
            trace::violated(
                &[tag.to_string()],
                "a push fails while its copy cannot be made",
            );
        } else if wait_until(CATCHES_UP_WITHIN, has_arrived).await {
            count("replication: catches up after an outage");
        } else {
            let problem =
                format!("{tag} is not copied within {CATCHES_UP_WITHIN:?} after an outage");
            trace::violated(&[tag.to_string()], problem);
        }
    }
}

/// Either no change arrives, or the copy fails.
async fn interrupt(site: &Site, link: Link<'_>) {
    if chance::one_in(2) {
        trace::event(format_args!(
            "for {OUTAGE:?}: the sites are cut off from each other"
        ));
        let routes = routes_to_remote(&site.cluster);
        return site
            .during(|model| &mut model.faults, cut(&routes, OUTAGE))
            .await;
    }

    trace::event(format_args!(
        "for {OUTAGE:?}: the storage of the copy refuses manifests"
    ));
    let traffic = &link.copy.cluster.storage.traffic;
    traffic.lock().faults.refused = vec![Moment("put", "/revisions/")];
    link.copy
        .during(|model| &mut model.faults, sleep(OUTAGE))
        .await;
    traffic.lock().faults.refused.clear();
}

/// Call it after the last fault and the last push: `replication verify` has to succeed at both sites, and to be right.
pub(crate) async fn check_arrival(site: &Site) {
    for link in links(site) {
        // A push that has lost its record waits for a full comparison.
        if differences(link).await.is_some() {
            site.skip(COMPARED_EVERY).await;
        }

        let mut remaining = differences(link).await;
        for _attempt in 0..CATCHES_UP_WITHIN.as_secs() / 10 {
            if remaining.is_some() {
                sleep(Duration::from_secs(10)).await;
                remaining = differences(link).await;
            }
        }
        if let Some(report) = remaining {
            let subjects: Vec<String> = report.split_whitespace().map(str::to_owned).collect();
            return trace::violated(
                &subjects,
                format_args!("`replication verify` keeps failing: {report}"),
            );
        }

        count("replication: verify succeeds");
        let tags = link.origin.model.borrow().attempts.tags();
        if let Some(tag) = tags.iter().find(|tag| !inspection::is_copied(link, tag)) {
            let problem = format!("`replication verify` succeeds, although {tag} has not arrived");
            trace::violated(&[tag.to_string()], problem);
        }
    }
}

/// The report of `replication verify`, unless it succeeds.
async fn differences(link: Link<'_>) -> Option<String> {
    let cluster = &link.copy.cluster;
    let peers = Peer::all(&cluster.config()).expect("valid settings");
    let report = Box::pin(verify(&peers[0], &cluster.storage.connect())).await;

    // The command fails for a peer without images, which it could not compare.
    let is_empty = report
        .repositories
        .iter()
        .all(|found| found.tags + found.untagged == 0);
    let has_tags = inspection::has_tags(link.origin);
    (!report.is_equal() && (has_tags || !is_empty))
        .then(|| format!("{report} {:?}", report.failures))
}
