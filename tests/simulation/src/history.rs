//! One history of a registry: rounds of requests and faults, with skipped time between them, and then the recovery.

use std::fmt;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use clap::ValueEnum;
use futures::future::join_all;
use roadstead_seeded::chance;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};

use crate::client::{Client, Push};
use crate::faults::{Fault, busy_node};
use crate::image::{Repository, Tag};
use crate::model::Span;
use crate::remote::{mirror, replication};
use crate::settings::{Feature, SetUp, Settings, one_of};
use crate::site::Site;
use crate::workload::{Action, Workload};
use crate::world::{self, Address, clock, host, trace};
use crate::{availability, inspection, journal, operator, status, webhooks};

/// A deletion that a fault has interrupted before its entry leaves a missing tag, whose image stays this long.
const MISSING_TAGS_KEPT_FOR: Duration = Duration::from_hours(7 * 24);

/// The requests and faults of a round begin within these milliseconds, while the jobs run that the skip has made due.
const BEGIN_WITHIN: u64 = 3_000;

/// A round waits this long for its requests and commands. Longer ones go on in the next round.
const ROUND_WITHIN: Duration = Duration::from_secs(50);

/// After the last request of a round, nodes have this time to save their pulls.
const LINGER: Duration = Duration::from_secs(3);

/// After a lease has ended, a collection waits for 30 s without a break, until the node's signed requests have expired.
const LONG_LINGER: Duration = Duration::from_secs(35);

/// After a week without a running node, the record of pulls begins again, and `pulledwithin` with it.
const LONGEST_SKIP: Duration = Duration::from_hours(6 * 24);

/// Without faults, each node serves within this time.
const RECOVERS_WITHIN: Duration = Duration::from_mins(1);

/// All that a seed decides beforehand. Each leaves out many faults and actions, so that the others meet more often.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) settings: Settings,
    pub(crate) faults: Vec<Fault>,
    pub(crate) actions: Vec<Action>,
    rounds: u64,
    percent_with_faults: u64,
    /// These faults go on through the next rounds, and so outlast the periods of the settings.
    percent_lasting: u64,
    /// In each round, also during the recovery: machines with a limited lifetime are no fault.
    replaces_nodes: bool,
    rolls_back: bool,
    drill: Option<Drill>,
    pub(crate) ignores_delete_conditions: bool,
}

impl Plan {
    pub(crate) fn draw(mut settings: Settings) -> Self {
        // A read-only node has no feed of changes, so a peer must not be sent there.
        settings.has_read_only_node &= !settings.has(Feature::Sites);

        let mut actions = some_of(one_of(&[35, 60, 85]));
        actions.retain(|action: &Action| !action.needs_feature());
        actions.push(Action::Push);
        if settings.has(Feature::Immutable) {
            actions.push(Action::Release);
        }
        if settings.of_remote().is_some() {
            actions.extend([Action::ChangeRemote, Action::PullCopy].repeat(2));
        }

        Self {
            faults: some_of(one_of(&[20, 35, 60])),
            actions,
            rounds: chance::within(5..12),
            percent_with_faults: one_of(&[0, 20, 50, 90, 90]),
            percent_lasting: one_of(&[0, 10, 30]),
            replaces_nodes: settings.pace >= Duration::from_hours(6) && chance::one_in(4),
            rolls_back: !settings.are_defaults && chance::one_in(4),
            drill: Drill::draw(&settings),
            ignores_delete_conditions: false,
            settings,
        }
    }
}

/// One failure at the end of a history, with a promise of its own. It can skip no time, and so takes as long as all rounds.
#[derive(Debug, Clone, Copy)]
enum Drill {
    Availability,
    Status,
    Mirror,
    Replication,
}

impl Drill {
    fn draw(settings: &Settings) -> Option<Self> {
        let mut drills = vec![None, Some(Self::Status)];
        if settings.nodes > 1 {
            drills.push(Some(Self::Availability));
        }
        if settings.has(Feature::Mirror) {
            drills.extend([Some(Self::Mirror); 2]);
        }
        if settings.has(Feature::Sites) {
            drills.extend([Some(Self::Replication); 2]);
        }
        one_of(&drills)
    }
}

fn some_of<T: ValueEnum>(percent: u64) -> Vec<T> {
    T::value_variants()
        .iter()
        .filter(|_| chance::percent(percent))
        .cloned()
        .collect()
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.settings;
        write!(
            f,
            "{:?}; members: {}, nodes: {}",
            settings.set_up, settings.members, settings.nodes
        )?;
        if settings.has_read_only_node && settings.nodes > 1 {
            write!(f, ", node-2 is read-only")?;
        }
        if self.replaces_nodes {
            write!(f, ", replaced in turn")?;
        }
        if self.rolls_back {
            write!(f, ", with rollbacks")?;
        }
        if self.ignores_delete_conditions {
            write!(f, ", on a bucket that ignores the condition of a removal")?;
        }
        writeln!(
            f,
            "; {} rounds, {} minutes apart",
            self.rounds,
            settings.pace.as_secs() / 60
        )?;
        writeln!(f, "features: {:?}", settings.features)?;
        writeln!(f, "actions: {:?}", self.actions)?;
        writeln!(
            f,
            "faults, in {} % of the rounds: {:?}",
            self.percent_with_faults, self.faults
        )?;
        write!(f, "settings: {}", settings.drawn_sections())
    }
}

struct History {
    plan: Plan,
    site: Rc<Site>,
    workload: Rc<Workload>,
    /// The model's period of the present rollback.
    rollback: Option<usize>,
    lasting_faults: Vec<JoinHandle<()>>,
}

pub(crate) async fn run(mut plan: Plan) {
    plan.faults
        .retain(|fault| fault.is_possible(&plan.settings));

    let site = Site::start(plan.settings.clone());
    if plan.ignores_delete_conditions {
        site.cluster
            .storage
            .bucket()
            .lock()
            .ignores_delete_conditions = true;
    }

    let mut history = History {
        plan,
        workload: Rc::new(Workload::new(Rc::clone(&site))),
        site,
        rollback: None,
        lasting_faults: Vec::new(),
    };

    check_service(&history.site).await;
    for _round in 0..history.plan.rounds {
        history.round().await;
    }
    history.await_lasting_faults().await;
    history.workload.end_reuse().await;

    trace::event("no more faults, and all clocks are right");
    host::set_wrong_clock(None);
    history
        .site
        .model
        .borrow_mut()
        .set_wrong_clock(0, clock::now());
    check_service(&history.site).await;
    if chance::one_in(2) {
        // Takes all that nothing protects, while most periods still run.
        operator::collect(&history.site, true, true).await;
        inspection::check(&history.site);
    }
    history.end_rollback().await;
    history.workload.finish_slow_pushes().await;
    history.workload.abandon_push().await;
    webhooks::check_events(&history.site).await;
    Box::pin(journal::check_tags_are_explained(&history.site)).await;
    history.check_garbage().await;
    history.check_images().await;
    Box::pin(replication::check_arrival(&history.site)).await;
    history.confirm_retention().await;
    status::check_all_is_well(&history.site).await;
    Box::pin(history.drill()).await;
}

impl History {
    async fn round(&mut self) {
        let began = clock::now();

        // In some rounds, all requests come at nearly the same moment.
        let spread = one_of(&[40, 400, BEGIN_WITHIN]);
        let first = chance::within(0..BEGIN_WITHIN - spread + 1);
        let mut actions = Vec::new();
        for _action in 0..chance::within(2..8) {
            let workload = Rc::clone(&self.workload);
            let action = one_of(&self.plan.actions);
            actions.push(spawn_local(async move {
                sleep(chance::millis(first..first + spread)).await;
                Box::pin(workload.act(action)).await;
            }));
        }

        let site = Rc::clone(&self.site);
        let workload = Rc::clone(&self.workload);
        let faults = self.begin_faults(first.saturating_sub(100)..first + spread + 400);
        let _or_still_running = tokio::join!(
            timeout(ROUND_WITHIN, join_all(actions)),
            join_all(faults),
            soon(workload.carry_on()),
            soon(self.change_nodes()),
        );
        sleep(if chance::one_in(10) {
            LONG_LINGER
        } else {
            LINGER
        })
        .await;

        let round = Span {
            began,
            ended: clock::now(),
        };
        if !site.model.borrow().faults.overlap(round) {
            site.model.borrow_mut().attempts.settle(round);
            journal::check(&site, round).await;
        }
        inspection::check(&site);
        inspection::confirm_pulls(&site, round);
        world::skip(self.plan.settings.pace).await;
    }

    /// Returns the faults that end in this round.
    fn begin_faults(&mut self, among_requests: Range<u64>) -> Vec<JoinHandle<()>> {
        let mut brief = Vec::new();
        for fault in self.draw_faults() {
            let site = Rc::clone(&self.site);
            let delay = chance::millis(one_of(&[0..BEGIN_WITHIN, among_requests.clone()]));
            let happen = async move |at_least| {
                let mut target = None;
                if chance::one_in(2) {
                    let waiting = timeout(
                        Duration::from_millis(BEGIN_WITHIN),
                        busy_node(&site.cluster),
                    );
                    target = waiting.await.unwrap_or_default();
                } else {
                    sleep(delay).await;
                }
                fault.happen(&site, target, at_least).await;
            };

            if chance::percent(self.plan.percent_lasting) {
                let at_least = self.plan.settings.pace * one_of(&[1, 1, 2, 4]);
                self.lasting_faults
                    .push(spawn_local(async move { happen(at_least).await }));
            } else {
                brief.push(spawn_local(async move { happen(Duration::ZERO).await }));
            }
        }
        brief
    }

    async fn await_lasting_faults(&self) {
        while !self.lasting_faults.iter().all(JoinHandle::is_finished) {
            sleep(LINGER).await;
            world::skip(self.plan.settings.pace).await;
        }
    }

    fn draw_faults(&mut self) -> Vec<Fault> {
        let mut faults = Vec::new();
        if chance::percent(self.plan.percent_with_faults) {
            for _fault in 0..one_of(&[1, 2, 2, 3]) {
                faults.extend(chance::pick(&self.plan.faults));
                if faults.contains(&Fault::LostDisk) {
                    self.plan.faults.retain(|fault| *fault != Fault::LostDisk);
                }
            }
        }
        faults
    }

    async fn change_nodes(&mut self) {
        if self.plan.replaces_nodes || chance::one_in(20) {
            operator::replace_oldest_node(&self.site).await;
        }
        let odds = if self.rollback.is_some() { 8 } else { 4 };
        if !self.plan.rolls_back || !chance::one_in(odds) {
            return;
        }
        if self.rollback.is_some() {
            return self.end_rollback().await;
        }

        let all = self.site.cluster.nodes();
        let nodes = one_of(&[vec![one_of(&all)], all]);
        self.rollback = Some(self.site.model.borrow_mut().rollbacks.begin(clock::now()));
        operator::set_rolled_back(&self.site, &nodes, true).await;
    }

    async fn end_rollback(&mut self) {
        if let Some(period) = self.rollback.take() {
            operator::set_rolled_back(&self.site, &self.site.cluster.nodes(), false).await;
            self.site
                .model
                .borrow_mut()
                .rollbacks
                .end(period, clock::now());
        }
    }

    /// Lets time pass until all garbage is gone: by the schedule if there is one, else by a cron job.
    async fn check_garbage(&self) {
        let settings = &self.plan.settings;
        let is_scheduled = settings.gc.interval.is_some();
        let keeps_untagged = is_scheduled && !settings.gc.untagged;
        let step = if self.plan.replaces_nodes {
            settings.pace
        } else {
            settings.all_periods()
        };

        // A collection has several waits, and each ends only with a skip.
        let deadline =
            clock::now() + settings.all_periods() * 2 + step * 16 + MISSING_TAGS_KEPT_FOR;
        // A skip lets the claim on a bucket lapse, so the job that it has made due fails, and begins again after 30 s.
        let is_claimed = settings.set_up == SetUp::SingleBucket;
        let longest = if is_claimed {
            LONG_LINGER * 2
        } else {
            LONG_LINGER
        };
        let mut lingers = [LINGER, LINGER, LINGER, longest].into_iter().cycle();
        while let Some(example) = inspection::garbage(&self.site, keeps_untagged).pop() {
            if clock::now() > deadline {
                let subjects: Vec<String> = example.split(" of ").map(str::to_owned).collect();
                return trace::violated(
                    &subjects,
                    format_args!("garbage stays, such as {example}"),
                );
            }

            world::skip(step.min(LONGEST_SKIP)).await;
            if !is_scheduled {
                // The command waits for the whole window if it cannot save its request.
                let requesting = operator::collect(&self.site, false, true);
                let _or_still_running = timeout(ROUND_WITHIN, Box::pin(requesting)).await;
            }
            sleep(lingers.next().unwrap_or(LINGER)).await;
            Box::pin(self.confirm_retention()).await;
            if self.plan.replaces_nodes {
                operator::replace_oldest_node(&self.site).await;
            }
            inspection::check(&self.site);
        }
    }

    /// Once a tag is dated in the future, or an old one is pushed again, retention waits for an operator. The remedy in the status has to end that.
    async fn confirm_retention(&self) {
        let may_confuse = |fault: &Fault| matches!(fault, Fault::WrongClock | Fault::Overtaking);
        if self.plan.faults.iter().any(may_confuse)
            && status::asks_for_retention_run(&self.site).await
        {
            operator::run_retention(&self.site).await;
        }
    }

    async fn drill(&self) {
        let site = &*self.site;
        // A wrong clock does not end by itself, and an overtaking does not last. The most common failure is a dead process.
        let mut faults = self.plan.faults.clone();
        faults.retain(|fault| !matches!(fault, Fault::WrongClock | Fault::Overtaking));
        let fault = chance::pick(&faults).map(|drawn| one_of(&[drawn, Fault::Crash]));

        match (self.plan.drill, &site.remote, fault) {
            (Some(Drill::Mirror), Some(remote), _) => Box::pin(mirror::drill(site, remote)).await,
            (Some(Drill::Replication), _, _) => Box::pin(replication::drill(site)).await,
            (Some(Drill::Availability), _, _) => Box::pin(availability::drill(site)).await,
            (Some(Drill::Status), _, Some(fault)) => {
                let happen = async |lasts| Box::pin(fault.happen(site, None, lasts)).await;
                Box::pin(status::drill(site, happen)).await;
            }
            _ => {}
        }
        inspection::check(site);
    }

    /// Pulls each image and signature that must have stayed.
    async fn check_images(&self) {
        let site = &*self.site;
        let images = site.model.borrow().images.clone();
        let checks = images.iter().map(async |image| {
            let is_promised = || {
                site.model
                    .borrow()
                    .why_pullable(image.id, Span::at(clock::now()))
                    .is_some()
            };
            let is_served = async || {
                !is_promised() || Client::behind_balancer(site).pull_by_digest(image).await
            };
            if !succeeds_in_time(is_served).await {
                site.violated(
                    image.id,
                    format_args!("{} cannot be pulled for {RECOVERS_WITHIN:?}", image.id),
                );
            }

            let is_signed = || {
                site.model
                    .borrow()
                    .why_signed(image.id, Span::at(clock::now()))
                    .is_some()
            };
            let is_found =
                async || !is_signed() || Client::behind_balancer(site).finds_signature(image).await;
            if !succeeds_in_time(is_found).await {
                site.violated(
                    image.id,
                    format_args!(
                        "the signature of {} is not found for {RECOVERS_WITHIN:?}",
                        image.id
                    ),
                );
            }
        });
        join_all(checks).await;
    }
}

/// Each node takes a push, unless it is read-only, and serves a pull.
pub(crate) async fn check_service(site: &Site) {
    let image = site.model.borrow_mut().new_image(Repository::App);
    let tag = Tag {
        repository: image.repository,
        name: "check".to_owned(),
    };

    let check = async |node: Address| {
        let client = Client::of_node(site, node);
        let serves = async || {
            let push = Push::new(Rc::clone(&image), Some(tag.clone()), false, 1);
            let is_read_only = site.cluster.node_settings(node).is_read_only;
            (is_read_only || client.has_lease().await && push.finish(client).await)
                && client.resolve(&tag).await.is_some()
        };
        if !succeeds_in_time(serves).await {
            let problem =
                format!("{node} fails pushes or pulls for {RECOVERS_WITHIN:?} without a fault");
            trace::violated(&["exits".to_owned()], problem);
        }
    };
    join_all(site.cluster.nodes().into_iter().map(check)).await;
}

async fn soon(work: impl Future<Output = ()>) {
    sleep(chance::millis(0..BEGIN_WITHIN)).await;
    work.await;
}

pub(crate) async fn succeeds_in_time(attempt: impl AsyncFn() -> bool) -> bool {
    let deadline = clock::now() + RECOVERS_WITHIN;
    while !Box::pin(attempt()).await {
        if clock::now() > deadline {
            return false;
        }
        sleep(Duration::from_secs(1)).await;
    }
    true
}
