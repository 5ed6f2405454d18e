//! Drills of single failures, through which a cluster has to serve.

use std::time::Duration;

use tokio::time::sleep;

use crate::client::Client;
use crate::counts::count;
use crate::faults::cut;
use crate::image::{Repository, Tag};
use crate::remote::push_new;
use crate::settings::one_of;
use crate::site::Site;
use crate::world::network::{self, Route};
use crate::world::{Address, host, trace};

/// An election, the lease of the lost node, and the health checks.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);

/// Enough for that, and for the requests of a drill.
const FAILURE: Duration = Duration::from_secs(25);

/// Call it while all is well. A failure that the cluster's size cannot survive is left out.
pub(crate) async fn drill(site: &Site) {
    let cluster = &site.cluster;
    let mut writers = cluster.nodes();
    writers.retain(|node| !cluster.node_settings(*node).is_read_only);
    let [lost, other, ..] = writers[..] else {
        return;
    };

    let drilling = async {
        match one_of(&[0, 0, 1, 2]) {
            0 if cluster.settings.members >= 3 => lose_machine(site, lost, other).await,
            1 => lose_quorum(site, other).await,
            _ => isolate_node(site, lost).await,
        }
    };
    site.during(|model| &mut model.faults, Box::pin(drilling))
        .await;
}

/// A machine with a node and a member dies or hangs. A gateway hides a dead node from the first moment.
async fn lose_machine(site: &Site, node: Address, other: Address) {
    let machine = [node, Address::Member(one_of(&[1, 2, 3]))];
    let hangs = one_of(&[false, true]);
    trace::event(format_args!("{machine:?} are lost; they hang: {hangs}"));
    for process in machine {
        if hangs {
            host::set_paused(process, true);
        } else {
            site.cluster.crash(process);
        }
    }

    if !hangs && network::is_listening(Address::Gateway) {
        expect_service(
            Client::of_node(site, Address::Gateway),
            "a gateway, right after the loss of a machine",
        )
        .await;
    }
    sleep(NOTICED_WITHIN).await;
    expect_service(
        Client::of_node(site, other),
        "a node, after the loss of another machine",
    )
    .await;

    for process in machine {
        host::set_paused(process, false);
        site.cluster.boot(process);
    }
}

async fn lose_quorum(site: &Site, node: Address) {
    let tag = Tag::new(Repository::App, "before-outage");
    let Some(image) = push_new(site, &tag).await else {
        return trace::violated(&[tag.to_string()], "a push fails without a fault");
    };

    trace::event("all members are down");
    let members: Vec<Address> = (1..=site.cluster.settings.members)
        .map(Address::Member)
        .collect();
    for member in &members {
        site.cluster.crash(*member);
    }
    sleep(NOTICED_WITHIN).await;

    let client = Client::of_node(site, node);
    if client.resolve(&tag).await.is_some() && client.pull_parts(&image).await {
        count("availability: a node without a quorum serves pulls");
    } else {
        trace::violated(
            &[tag.to_string()],
            "a pull fails while the members are down",
        );
    }
    for member in members {
        site.cluster.boot(member);
    }
}

async fn isolate_node(site: &Site, node: Address) {
    trace::event(format_args!("{node} is cut off from the members"));
    let members = (1..=site.cluster.settings.members).map(Address::Member);
    let routes: Vec<Route> = members.map(|to| Route { from: node, to }).collect();

    let relaying = async {
        sleep(NOTICED_WITHIN).await;
        expect_service(Client::of_node(site, node), "a node that reaches no member").await;
    };
    tokio::join!(cut(&routes, FAILURE), relaying);
}

async fn expect_service(client: Client<'_>, server: &str) {
    let tag = Tag::new(Repository::App, "during-failure");
    if client.pushes_and_pulls(&tag).await {
        count(&format!("availability: {server} serves"));
    } else {
        trace::violated(
            &[tag.to_string()],
            format_args!("{server} fails a push or a pull"),
        );
    }
}
