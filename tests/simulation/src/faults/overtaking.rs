//! Holds up one change at a request to the storage, while other changes of the same tag or image overtake it.
//!
//! Each guard and fence protects such a gap between a check and its write, and a fault at a random moment seldom falls into one.

mod interleaving;

use std::rc::Rc;
use std::time::Duration;

use roadstead_seeded::chance;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{crash, cut, pause};
use crate::client::{Client, Push};
use crate::counts::count;
use crate::image::{Image, Repository, Tag};
use crate::operator;
use crate::settings::{Feature, Settings, one_of};
use crate::site::Site;
use crate::world::network::Route;
use crate::world::{Address, trace};
pub(crate) use interleaving::Interleaving;
use interleaving::{SHORT_HOLD, Step, Trouble};

/// A collection may wait for the held node's lease and requests.
const STEP_WITHIN: Duration = Duration::from_secs(100);

const READ_WITHIN: Duration = Duration::from_millis(200);

const JOINS_WITHIN: Duration = Duration::from_secs(2);

/// The objects that the changes compete for.
struct Scene<'a> {
    site: &'a Site,
    tag: Tag,
    image: Rc<Image>,
    /// It is stored without a tag.
    other: Rc<Image>,
}

pub(crate) async fn overtake(site: &Site, interleaving: &Interleaving) {
    let scene = Scene::prepare(site, interleaving.held).await;
    if !interleaving.held.needs_garbage() {
        scene.pull_at_nodes().await;
    }
    Box::pin(scene.overtake(interleaving)).await;
    scene.pull_at_nodes().await;

    // A node trusts its cache again only with a new lease.
    if interleaving.trouble.is_some() {
        sleep(JOINS_WITHIN).await;
        scene.pull_at_nodes().await;
    }
}

impl<'a> Scene<'a> {
    async fn prepare(site: &'a Site, held: Step) -> Self {
        let settings = &site.cluster.settings;
        let rule = settings.retention.filter(|_| held == Step::RunRetention);
        let repository = rule.map_or(Repository::App, |_| Repository::Builds);
        let new_image = || site.model.borrow_mut().new_image(repository);
        let client = Client::behind_balancer(site);

        // Otherwise a held removal would mostly be that of other garbage.
        if held == Step::Collect {
            let _or_still_running =
                timeout(STEP_WITHIN, Box::pin(operator::collect(site, true, true))).await;
        }

        let image = new_image();
        let tag = draw_tag(settings, &image, held);
        let push = |image: &Rc<Image>, tag| Push::new(Rc::clone(image), tag, true, 1);
        push(&image, Some(tag.clone())).finish(client).await;
        if held.needs_garbage() {
            client.delete_tag(&tag).await;
        }

        // Newer builds displace the image.
        for _build in 0..rule.map_or(0, |rule| rule.newest) {
            let newer = new_image();
            push(&newer, Some(Tag::of_build(&newer)))
                .finish(client)
                .await;
        }
        let other = new_image();
        push(&other, None).send_parts(client).await;

        Self {
            site,
            tag,
            image,
            other,
        }
    }

    async fn overtake(&self, interleaving: &Interleaving) {
        let site = self.site;
        let Interleaving {
            held,
            moment,
            skipped,
            delay,
            trouble,
            ..
        } = *interleaving;
        let stalled = site
            .cluster
            .storage
            .traffic
            .lock()
            .stall(moment, skipped, delay);

        let has_ended = CancellationToken::new();
        let overtaking = async {
            let Some(Ok(request)) = has_ended.run_until_cancelled(stalled).await else {
                return;
            };
            let node = request.from;
            trace::event(format_args!(
                "{held:?} of {} is held for {delay:?} at {node}: {} {}; trouble: {trouble:?}",
                self.tag, request.operation, request.key
            ));
            count(&format!("fault: {held:?} is held"));

            let troubling = async {
                if let Some((trouble, lasts)) = trouble {
                    count(&format!("fault: {trouble:?} of a node in a change"));
                    if !interleaving.lag.is_zero() {
                        sleep(interleaving.lag).await;
                    }
                    trouble.hit(site, node, lasts).await;
                }
            };
            tokio::join!(
                sleep(delay),
                troubling,
                self.take_other_steps(interleaving, node)
            );
        };

        let client = Client::behind_balancer(site).with_patience(one_of(&[15, 120, 120]));
        let changing = async {
            self.take(held, client).await;
            has_ended.cancel();
        };
        tokio::join!(changing, overtaking);
    }

    /// Mostly at another node, if there is one.
    async fn take_other_steps(&self, interleaving: &Interleaving, held_node: Address) {
        let cluster = &self.site.cluster;
        let mut others = cluster.nodes();
        others.retain(|node| *node != held_node && !cluster.node_settings(*node).is_read_only);
        let node = chance::pick(&others).filter(|_| !chance::one_in(8));
        let client = Client::of_node(self.site, node.unwrap_or(held_node)).with_patience(60);

        sleep(interleaving.wait).await;
        let traffic = &cluster.storage.traffic;
        let hold = |moment| traffic.lock().stall(moment, 0, SHORT_HOLD * 2);
        let _stall = interleaving.also_held.map(hold);

        for step in &interleaving.overtaking {
            self.take(*step, client).await;
        }
    }

    async fn take(&self, step: Step, client: Client<'_>) {
        let Self {
            site,
            tag,
            image,
            other,
        } = self;
        let taking = async {
            match step {
                Step::Tag => drop(client.retag(image, tag).await),
                Step::AddTag => drop(client.retag(image, &own_tag("also", image)).await),
                Step::Move => drop(client.retag(other, tag).await),
                Step::Push => {
                    let push = Push::new(Rc::clone(image), Some(tag.clone()), false, 1);
                    push.finish(client).await;
                }
                Step::BuildOn => {
                    let built = site
                        .model
                        .borrow_mut()
                        .add_image(|id| Image::built_on(id, image.repository, image));
                    let tag = own_tag("built", &built);
                    Push::new(built, Some(tag), true, 1).finish(client).await;
                }
                Step::Upload => {
                    let new = site
                        .model
                        .borrow_mut()
                        .add_image(|id| Image::with_layers(id, 3, 100));
                    let tag = own_tag("chunked", &new);
                    Push::new(new, Some(tag), true, 4).finish(client).await;
                }
                Step::DeleteTag => drop(client.delete_tag(tag).await),
                Step::DeleteImage => drop(client.delete_image(image).await),
                Step::Collect => drop(operator::collect(site, true, true).await),
                Step::RunRetention => operator::run_retention(site).await,
                Step::Pull => self.pull_at_nodes().await,
            }
        };
        let _or_still_running = timeout(STEP_WITHIN, Box::pin(taking)).await;
    }

    async fn pull_at_nodes(&self) {
        for node in self.site.cluster.nodes().into_iter().take(3) {
            let client = Client::of_node(self.site, node);
            let pulling = async {
                tokio::join!(
                    client.resolve(&self.tag),
                    client.pull_by_digest(&self.image)
                )
            };
            let _or_node_hangs = timeout(READ_WITHIN, Box::pin(pulling)).await;
        }
    }
}

impl Trouble {
    async fn hit(self, site: &Site, node: Address, lasts: Duration) {
        let members = (1..=site.cluster.settings.members).map(Address::Member);
        match self {
            Self::Pause => pause(node, lasts).await,
            Self::Crash => crash(&site.cluster, node, lasts).await,
            Self::Isolation => {
                let routes: Vec<Route> = members.map(|to| Route { from: node, to }).collect();
                cut(&routes, lasts).await;
            }
            Self::Deafness => {
                let routes: Vec<Route> = members.map(|from| Route { from, to: node }).collect();
                cut(&routes, lasts).await;
            }
        }
    }
}

fn draw_tag(settings: &Settings, image: &Image, held: Step) -> Tag {
    if image.repository == Repository::Builds {
        Tag::of_build(image)
    } else if held == Step::Tag && settings.has(Feature::Immutable) && chance::one_in(2) {
        own_tag("v", image)
    } else {
        own_tag("late", image)
    }
}

fn own_tag(prefix: &str, image: &Image) -> Tag {
    Tag::new(image.repository, &format!("{prefix}-{}", image.id.0))
}
