//! Scripts in which an image would be lost, or garbage would stay.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::sleep;

use crate::client::{Client, Push};
use crate::history::check_service;
use crate::image::{Image, Repository, Tag};
use crate::model::Span;
use crate::remote::push_new;
use crate::site::{SETTLING, Site};
use crate::storage::Storage;
use crate::world::{Address, clock, trace};
use crate::{inspection, operator};

/// Longer than a lease, and than a start.
const DOWNTIME: Duration = Duration::from_secs(15);

/// Between two layers of a slow push. `--now` allows ten minutes.
const UPLOAD_TIME: Duration = Duration::from_mins(4);

/// Each node lives for two paces.
const PACE: Duration = Duration::from_hours(6);
pub(super) const COLLECTION_INTERVAL: Duration = Duration::from_hours(42);

pub(super) async fn missing_mount(site: &Site) {
    let cluster = &site.cluster;
    let node = Address::Node(1);
    trace::event(format_args!(
        "{node} is killed, and returns without its storage"
    ));
    cluster.crash(node);
    cluster.change(node, |machine| {
        machine.wrong_storage = Some(Storage::empty(cluster.settings.set_up.is_directory()));
    });
    sleep(DOWNTIME).await;
    cluster.boot(node);
    sleep(DOWNTIME).await;

    Client::of_node(site, node)
        .resolve(&Tag::new(Repository::App, "check"))
        .await;
    cluster.change(node, |machine| machine.wrong_storage = None);
    check_service(site).await;
}

pub(super) async fn slow_push(site: &Site) {
    let image = site
        .model
        .borrow_mut()
        .add_image(|id| Image::with_layers(id, 5, 100));
    let mut push = Push::new(image, Some(Tag::new(Repository::App, "slow")), true, 1);

    let is_acknowledged = loop {
        if let Some(is_acknowledged) = push.step(Client::behind_balancer(site)).await {
            break is_acknowledged;
        }
        site.skip(UPLOAD_TIME).await;
        operator::collect(site, true, true).await;
    };
    if !is_acknowledged {
        trace::violated(&[], "a slow push fails beside collections");
    }
}

pub(super) async fn read_only_pull(site: &Site) {
    let image = site.model.borrow_mut().new_image(Repository::App);
    let push = Push::new(Rc::clone(&image), None, true, 1);
    assert!(push.finish(Client::behind_balancer(site)).await);
    site.skip(site.cluster.settings.gc.window * 2).await;
    // The skip has let the claim on the storage lapse, until its next beat.
    sleep(DOWNTIME * 2).await;

    let replica = Address::Node(2);
    let began = clock::now();
    assert!(Client::of_node(site, replica).pull_by_digest(&image).await);
    sleep(SETTLING).await;
    let ended = clock::now();
    inspection::confirm_pulls(site, Span { began, ended });

    trace::event(format_args!("{replica} is killed"));
    site.cluster.crash(replica);
    assert!(operator::collect(site, true, true).await);
    inspection::check(site);
}

pub(super) async fn replaced_nodes(site: &Site) {
    let image = push_new(site, &Tag::new(Repository::App, "garbage")).await;
    Client::behind_balancer(site)
        .delete_image(&image.expect("no fault"))
        .await;

    let deadline = clock::now() + site.cluster.settings.all_periods() * 2;
    while let Some(example) = inspection::garbage(site, true).pop() {
        if clock::now() > deadline {
            return trace::violated(&[], format_args!("garbage stays, such as {example}"));
        }
        site.skip(PACE).await;
        operator::replace_oldest_node(site).await;
    }
}
