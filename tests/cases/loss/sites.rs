//! Histories of two sites that follow each other, with retention at both: `eu` in a directory, where clients pull and backups
//! are restored, and `us` as a cluster in a bucket. Once a site reports that all has arrived, it must serve alone what the other
//! keeps.

mod site;

use std::path::PathBuf;

use roadstead_tests::{Content, Family, scratch, wait_until};
use tempfile::TempDir;

use super::deployment::{BucketCluster, SingleRegistry};
use super::files::copy_without_times;
use super::{DEADLINE, is_short, seeds};
use crate::failures::rng::Rng;
use crate::replication::sites::{copy_tree, image, referrer, signature_tag};
use site::{APP, NEWEST, Site};

const EU: usize = 0;
const US: usize = 1;

#[derive(Debug, Clone, Copy)]
enum Step {
    Release,
    PushByDigest,
    MoveProd,
    Delete,
    Pin,
    Mark,
    Retention(usize),
    Undo,
    Collect(usize),
    Cut,
    BackUp,
    RestoreBackup,
    FailOver,
}

/// The short history has no time for chance.
const SHORT_STEPS: [Step; 10] = [
    Step::BackUp,
    Step::MoveProd,
    Step::Retention(US),
    Step::Collect(US),
    Step::Pin,
    Step::Mark,
    Step::Delete,
    Step::Retention(EU),
    Step::Undo,
    Step::RestoreBackup,
];

/// How often a step comes in a long history.
const COUNTS: [(Step, usize); 15] = [
    (Step::Release, 12),
    (Step::PushByDigest, 3),
    (Step::MoveProd, 4),
    (Step::Delete, 3),
    (Step::Pin, 4),
    (Step::Mark, 2),
    (Step::Retention(EU), 4),
    (Step::Retention(US), 5),
    (Step::Undo, 2),
    (Step::Collect(EU), 2),
    (Step::Collect(US), 3),
    (Step::Cut, 3),
    (Step::BackUp, 2),
    (Step::RestoreBackup, 3),
    (Step::FailOver, 2),
];

/// An image with both kinds of signature, and what an operator may expect of it.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct Release {
    tag: String,
    content: Content,
    attached: [(String, Content); 2],
    /// Retention has run while newer releases pushed it out.
    may_go: bool,
    is_pinned: bool,
    is_marked: bool,
    is_restored: bool,
    is_deleted: bool,
}

struct History {
    rng: Rng,
    sites: [Site; 2],
    /// The oldest first.
    releases: Vec<Release>,
    untagged: Vec<Content>,
    /// Positions in `releases`. The last one has the tag.
    prod: Vec<usize>,
    backups: TempDir,
    images: u64,
}

impl Release {
    fn has_tag(&self) -> bool {
        !self.is_deleted && (!self.may_go || self.is_marked || self.is_restored)
    }

    fn digest(&self) -> &str {
        self.content.root().digest.as_str()
    }
}

impl History {
    fn new(seed: u64) -> Self {
        // The standby collects at once, and `eu` can restore.
        let mut eu = Site::new("eu", Box::new(SingleRegistry::new()), "72h");
        let mut us = Site::new("us", Box::new(BucketCluster::new("sites", seed)), "0s");
        eu.start(&us);
        us.start(&eu);
        Self {
            rng: Rng::new(seed),
            sites: [eu, us],
            releases: Vec::new(),
            untagged: Vec::new(),
            prod: Vec::new(),
            backups: scratch(),
            images: 0,
        }
    }

    fn step(&mut self, step: Step) {
        let any = self.rng.size(0, 2);
        match step {
            Step::Release => self.release(any),
            Step::PushByDigest => {
                let content = self.image();
                self.sites[any].push(content.root().digest.as_str(), &content);
                self.untagged.push(content);
            }
            Step::MoveProd => self.move_prod(any),
            Step::Delete => self.delete(any),
            Step::Pin | Step::Mark => self.use_image(matches!(step, Step::Mark)),
            Step::Retention(at) => {
                self.sites[at].command(&["retention", "run"]).ok();
                for release in self.releases.iter_mut().rev().skip(NEWEST) {
                    release.may_go = true;
                }
            }
            Step::Undo => self.undo(),
            Step::Collect(at) => drop(self.sites[at].command(&["garbage-collect", "--now"]).ok()),
            Step::Cut => self.sites[any].link.refuse(),
            Step::BackUp => self.back_up(),
            Step::RestoreBackup => self.restore_backup(),
            Step::FailOver => self.fail_over(),
        }
    }

    fn image(&mut self) -> Content {
        self.images += 1;
        image(self.images)
    }

    fn release(&mut self, at: usize) {
        let mut content = self.image();
        if self.rng.below(3) == 0 {
            content = Content::index(Family::Oci, &[content, self.image()]);
        }
        let sbom = referrer(1000 + self.images, &content);
        let attached = [
            (signature_tag(&content), self.image()),
            (sbom.root().digest.to_string(), sbom),
        ];
        // Names in the order of their pushes would look like a copy.
        let tag = format!("v{}-{}", self.rng.below(100), self.images);
        for (reference, attachment) in &attached {
            self.sites[at].push(reference, attachment);
        }
        self.sites[at].push(&tag, &content);
        self.releases.push(Release {
            tag,
            content,
            attached,
            may_go: false,
            is_pinned: false,
            is_marked: false,
            is_restored: false,
            is_deleted: false,
        });
    }

    fn any_release(&mut self, is_meant: impl Fn(&Self, usize) -> bool) -> Option<usize> {
        let meant = (0..self.releases.len()).filter(|it| is_meant(self, *it));
        let meant: Vec<usize> = meant.collect();
        meant.get(self.rng.size(0, meant.len())).copied()
    }

    fn move_prod(&mut self, at: usize) {
        self.catch_up();
        let is_other =
            |all: &Self, it: usize| all.releases[it].has_tag() && all.prod.last() != Some(&it);
        if let Some(release) = self.any_release(is_other) {
            self.sites[at].push("prod", &self.releases[release].content);
            self.prod.push(release);
        }
    }

    fn delete(&mut self, at: usize) {
        self.catch_up();
        let is_plain =
            |all: &Self, it: usize| all.releases[it].has_tag() && !all.prod.contains(&it);
        if let Some(release) = self.any_release(is_plain) {
            let release = &mut self.releases[release];
            self.sites[at].delete(release.digest());
            release.is_deleted = true;
        }
    }

    /// Preferably an image that the other site may have removed.
    fn use_image(&mut self, marks: bool) {
        let is_served = |all: &Self, it: usize| {
            let release = &all.releases[it];
            !release.is_deleted && !release.is_pinned && all.sites[EU].has(&release.tag)
        };
        let old = self.any_release(|all, it| all.releases[it].may_go && is_served(all, it));
        let Some(release) = old.or_else(|| self.any_release(is_served)) else {
            return;
        };
        let (eu, release) = (&self.sites[EU], &mut self.releases[release]);
        if marks {
            let image = format!("{APP}:{}", release.tag);
            eu.command(&["retention", "mark", &image]).ok();
            release.is_marked = true;
        } else {
            eu.pull(release.digest());
            release.is_pinned = true;
        }
    }

    fn undo(&mut self) {
        let listed = self.sites[EU]
            .command(&["retention", "restore"])
            .ok()
            .text();
        let is_listed = |all: &Self, it: usize| {
            let release = &all.releases[it];
            !release.is_deleted && listed.contains(&format!("{APP}:{} ", release.tag))
        };
        if let Some(release) = self.any_release(is_listed) {
            let release = &mut self.releases[release];
            let image = format!("{APP}:{}", release.tag);
            // The peer may bring the tag back first.
            let restored = self.sites[EU].command(&["retention", "restore", &image]);
            release.is_restored = restored.output().status.success();
        }
    }

    fn root(&self) -> PathBuf {
        let root = self.sites[EU].deployment.directory();
        root.expect("a directory").to_owned()
    }

    fn back_up(&mut self) {
        self.sites[EU].deployment.stop();
        copy_tree(&self.root(), &self.backups.path().join("root"));
        self.sites[EU].restart();
    }

    /// `eu` is lost, and returns from its backup. That of a running site has later records than links.
    fn restore_backup(&mut self) {
        self.fail_over();
        self.sites[EU].deployment.stop();
        let (root, backup) = (self.root(), self.backups.path().join("root"));
        copy_tree(&backup.join("docker"), &root.join("docker"));
        if self.images.is_multiple_of(2) {
            copy_tree(&backup.join("roadstead"), &root.join("roadstead"));
        }
        copy_without_times(&root, true, &mut self.rng);
        self.sites[EU].restart();
        for release in &mut self.releases {
            release.is_restored = false;
        }
        self.fail_over();
    }

    /// Heals the links, and waits until each site has read all changes of the other.
    fn catch_up(&mut self) {
        for site in &self.sites {
            site.link.heal();
        }
        for (from, to) in [(EU, US), (US, EU)] {
            self.sites[from].wait_for_records();
            let marker = self.image();
            let tag = format!("{}-{}", self.sites[from].name, self.images);
            self.sites[from].push_marker(&tag, &marker);
            let has_arrived = || self.sites[to].has_marker(&tag);
            wait_until("the marker has arrived", DEADLINE, has_arrived);
        }
    }

    /// Each site has to serve alone, as soon as it reports that all has arrived.
    fn fail_over(&mut self) {
        self.catch_up();
        for site in &self.sites {
            site.wait_until_verified();
        }
        for site in &self.sites {
            for (at, release) in self.releases.iter().enumerate() {
                let is_prod = self.prod.last() == Some(&at);
                let by_tag = release.has_tag().then_some(release.tag.as_str());
                let by_digest =
                    (release.is_pinned && !release.is_deleted).then(|| release.digest());
                let names: Vec<_> = [by_tag, by_digest, is_prod.then_some("prod")]
                    .into_iter()
                    .flatten()
                    .collect();
                for name in &names {
                    site.assert_serves(name, &release.content);
                }
                for (name, content) in release.attached.iter().filter(|_| !names.is_empty()) {
                    site.assert_serves(name, content);
                }
                let has_returned = release.is_deleted && site.has(&release.tag);
                assert!(
                    !has_returned,
                    "{} has the deleted {}",
                    site.name, release.tag
                );
            }
            for content in &self.untagged {
                site.assert_serves(content.root().digest.as_str(), content);
            }
        }
    }
}

fn steps(seed: u64) -> Vec<Step> {
    if is_short(seed) {
        return SHORT_STEPS.into();
    }
    let (mut rng, mut steps) = (Rng::new(!seed), Vec::new());
    for (step, count) in COUNTS {
        for _ in 0..count {
            steps.insert(rng.size(0, steps.len() + 1), step);
        }
    }
    [vec![Step::BackUp], steps, vec![Step::FailOver]].concat()
}

#[test]
fn no_history_of_two_sites_loses_an_image_that_was_reported_as_arrived() {
    roadstead_tests::shorten_protocol_times();
    for seed in seeds() {
        println!("ROADSTEAD_SEED={seed}");
        let mut history = History::new(seed);
        for step in [
            [Step::Release; 6].as_slice(),
            &[Step::PushByDigest, Step::MoveProd],
            &steps(seed),
        ]
        .concat()
        {
            println!("{step:?}");
            history.step(step);
        }
    }
}
