//! Holds up one change at a request to the storage, while other changes of the same tag or image overtake it.
//!
//! Each guard and fence protects such a gap between a check and its write, and a fault at a random moment seldom falls into one.

use std::rc::Rc;
use std::time::Duration;

use roadstead_seeded::chance;
use tokio::time::{sleep, timeout};

use super::{crash, cut, pause};
use crate::client::{Client, Push};
use crate::counts::count;
use crate::image::{Image, Repository, Tag};
use crate::operator;
use crate::settings::{Feature, Settings, one_of};
use crate::site::Site;
use crate::storage::traffic::Moment;
use crate::world::network::Route;
use crate::world::{Address, trace};

/// Around the ends of a lease (8 s), of a request's first attempt (10 s), of its signature (20 s), and of a collection's wait for
/// these (40 s).
const SECONDS_HELD: [u64; 9] = [2, 2, 2, 5, 13, 19, 19, 50, 90];

/// A change that has not reached its request by then never will.
const REACHED_WITHIN: Duration = Duration::from_secs(5);

/// A collection may wait for the held node's lease and requests.
const STEP_WITHIN: Duration = Duration::from_secs(100);

const READ_WITHIN: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Sends only the manifest of the image.
    Tag,
    /// The same, under a tag of its own.
    AddTag,
    /// Gives the tag the other image.
    Move,
    /// Of the image, with its layers.
    Push,
    /// Of a new image with the same layers.
    BuildOn,
    DeleteTag,
    DeleteImage,
    Collect,
    RunRetention,
    /// Of the tag and the image, at each node.
    Pull,
}

/// The held change, and the requests at which it may be held.
struct Held {
    step: Step,
    /// Otherwise the image is garbage.
    needs_tag: bool,
    moments: &'static [Moment],
    overtaking: &'static [Step],
}

const TAG_WRITES: &[Moment] = &[
    Moment("head", "/_manifests/"),
    Moment("put", "/revisions/"),
    Moment("put", "/current/link"),
    Moment("put", "/current/link"),
    Moment("put", "/current/link"),
];

const CHANGES: &[Held] = &[
    Held {
        step: Step::Tag,
        needs_tag: false,
        moments: TAG_WRITES,
        overtaking: &[
            Step::Collect,
            Step::Collect,
            Step::DeleteImage,
            Step::DeleteTag,
            Step::Move,
        ],
    },
    Held {
        step: Step::Move,
        needs_tag: true,
        moments: TAG_WRITES,
        overtaking: &[
            Step::Tag,
            Step::Tag,
            Step::DeleteTag,
            Step::DeleteImage,
            Step::Pull,
        ],
    },
    Held {
        step: Step::BuildOn,
        needs_tag: false,
        moments: &[
            Moment("head", "/blobs/"),
            Moment("put", "/_layers/"),
            Moment("put", "/_manifests/"),
        ],
        overtaking: &[Step::Collect],
    },
    Held {
        step: Step::DeleteTag,
        needs_tag: true,
        moments: &[
            Moment("get", "/tags/"),
            Moment("delete", "/tags/"),
            Moment("delete", "/tags/"),
        ],
        overtaking: &[Step::Tag, Step::Tag, Step::Move, Step::Pull],
    },
    Held {
        step: Step::DeleteImage,
        needs_tag: true,
        moments: &[
            Moment("head", "/revisions/"),
            Moment("head", "/_layers/"),
            Moment("list", "/tags"),
            Moment("delete", "/tags/"),
            Moment("delete", "/revisions/"),
            Moment("delete", "/revisions/"),
        ],
        overtaking: &[
            Step::Tag,
            Step::AddTag,
            Step::AddTag,
            Step::Move,
            Step::Pull,
        ],
    },
    Held {
        step: Step::Collect,
        needs_tag: false,
        moments: &[
            Moment("list", "/blobs/"),
            Moment("list", "/_manifests/tags"),
            Moment("list", "/_layers/sha256/"),
            Moment("delete", "/revisions/"),
            Moment("delete", "/_layers/"),
            Moment("delete", "/blobs/"),
            Moment("delete", "/blobs/"),
        ],
        overtaking: &[
            Step::Push,
            Step::Push,
            Step::BuildOn,
            Step::Tag,
            Step::Pull,
            Step::Collect,
        ],
    },
    Held {
        step: Step::RunRetention,
        needs_tag: true,
        moments: &[
            Moment("put", "-notes-"),
            Moment("delete", "/tags/"),
            Moment("delete", "/tags/"),
        ],
        overtaking: &[Step::Move],
    },
];

/// The objects that the changes compete for.
struct Scene<'a> {
    site: &'a Site,
    tag: Tag,
    image: Rc<Image>,
    /// It is stored without a tag.
    other: Rc<Image>,
}

pub(super) async fn happen(site: &Site) {
    let settings = &site.cluster.settings;
    let possible = CHANGES
        .iter()
        .filter(|held| held.step != Step::RunRetention || settings.retention.is_some());
    let held = one_of(&possible.collect::<Vec<_>>());

    let scene = Scene::prepare(site, held).await;
    Box::pin(scene.overtake(held)).await;
    scene.take(Step::Pull, Client::behind_balancer(site)).await;
}

impl<'a> Scene<'a> {
    async fn prepare(site: &'a Site, held: &Held) -> Self {
        let settings = &site.cluster.settings;
        let rule = settings
            .retention
            .filter(|_| held.step == Step::RunRetention);
        let repository = rule.map_or(Repository::App, |_| Repository::Builds);
        let new_image = || site.model.borrow_mut().new_image(repository);
        let client = Client::behind_balancer(site);

        let image = new_image();
        let tag = draw_tag(settings, &image, held);
        let push = |image: &Rc<Image>, tag| Push::new(Rc::clone(image), tag, true, 1);
        push(&image, Some(tag.clone())).finish(client).await;
        if !held.needs_tag {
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

    async fn overtake(&self, held: &Held) {
        let site = self.site;
        let lasts = Duration::from_secs(one_of(&SECONDS_HELD));
        let trouble = one_of(&[
            None,
            None,
            Some(Trouble::Pause),
            Some(Trouble::Pause),
            Some(Trouble::Crash),
            Some(Trouble::Isolation),
        ]);

        // A paused node is late even if its request is not.
        let delay = match trouble {
            Some(Trouble::Pause) => {
                one_of(&[Duration::ZERO, lasts.min(Duration::from_secs(21)), lasts])
            }
            _ => lasts,
        };
        let (moment, skipped) = if chance::one_in(5) {
            (Moment("", ""), chance::within(0..20))
        } else {
            (one_of(held.moments), one_of(&[0, 0, 0, 1, 2]))
        };
        let stalled = site
            .cluster
            .storage
            .traffic
            .lock()
            .stall(moment, skipped, delay);

        let overtaking = async {
            let Ok(Ok(request)) = timeout(REACHED_WITHIN, stalled).await else {
                return;
            };
            let node = request.from;
            trace::event(format_args!(
                "{:?} of {} is held for {delay:?} at {node}: {} {}; {trouble:?} for {lasts:?}",
                held.step, self.tag, request.operation, request.key
            ));
            count(&format!("fault: {:?} is held, with {trouble:?}", held.step));

            let troubling = async {
                match trouble {
                    Some(trouble) => trouble.hit(site, node, lasts).await,
                    None => sleep(lasts).await,
                }
            };
            tokio::join!(troubling, self.take_other_steps(held, node, lasts));
        };

        let client = Client::behind_balancer(site).with_patience(one_of(&[15, 120]));
        tokio::join!(self.take(held.step, client), overtaking);
    }

    /// At another node, if there is one.
    async fn take_other_steps(&self, held: &Held, held_node: Address, lasts: Duration) {
        let cluster = &self.site.cluster;
        let mut others = cluster.nodes();
        others.retain(|node| *node != held_node && !cluster.node_settings(*node).is_read_only);
        let node = chance::pick(&others).filter(|_| !chance::one_in(6));
        let client = Client::of_node(self.site, node.unwrap_or(held_node));

        let shortly_before_end = lasts.saturating_sub(Duration::from_secs(3));
        sleep(one_of(&[
            Duration::ZERO,
            shortly_before_end * 2 / 3,
            shortly_before_end,
        ]))
        .await;
        for _step in 0..chance::within(1..4) {
            self.take(one_of(held.overtaking), client).await;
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

/// What happens to the node of the held change.
#[derive(Debug, Clone, Copy)]
enum Trouble {
    Pause,
    Crash,
    /// From the members, so that it loses its lease.
    Isolation,
}

impl Trouble {
    async fn hit(self, site: &Site, node: Address, lasts: Duration) {
        match self {
            Self::Pause => pause(node, lasts).await,
            Self::Crash => crash(&site.cluster, node, lasts).await,
            Self::Isolation => {
                let members = (1..=site.cluster.settings.members).map(Address::Member);
                let routes: Vec<Route> = members.map(|to| Route { from: node, to }).collect();
                cut(&routes, lasts).await;
            }
        }
    }
}

fn draw_tag(settings: &Settings, image: &Image, held: &Held) -> Tag {
    if image.repository == Repository::Builds {
        Tag::of_build(image)
    } else if held.step == Step::Tag && settings.has(Feature::Immutable) && chance::one_in(2) {
        own_tag("v", image)
    } else {
        own_tag("late", image)
    }
}

fn own_tag(prefix: &str, image: &Image) -> Tag {
    Tag::new(image.repository, &format!("{prefix}-{}", image.id.0))
}
