//! A registry, its operator and its clients: the steps of a history, and the check after each.

mod ending;
mod storage;
mod undo;

use std::collections::{BTreeMap, BTreeSet};

use roadstead_tests::registry::command;
use roadstead_tests::{
    Content, Document, Family, Image, MockUpstream, Output, Repository, Run, poll, wait_for,
};

use super::client::{assert_parts, assert_whole, available, push_like_docker};
use super::deployment::Deployment;
use super::model::{ImageName, Model, Signature};
use super::rules::Rules;
use super::steps::Step;
use super::{DEADLINE, is_short};
use crate::failures::rng::Rng;
use undo::PERIODS;

/// Rules name those below `team`, and `partner` may become a mirror's prefix.
const REPOSITORIES: [&str; 6] = [
    "team/app",
    "team/app",
    "team/app",
    "team/web",
    "partner/app",
    "tools",
];
/// The images of the mirrored registry: in a repository with pushed images, and in another.
const CACHED: [(&str, &str); 2] = [("app", "cached"), ("base", "v1")];
/// Most images have the layers of one of so many seeds, so that repositories and the mirror share them.
const LAYERS: u64 = 12;

pub(super) struct World {
    seed: u64,
    rng: Rng,
    model: Model,
    deployment: Box<dyn Deployment>,
    upstream: MockUpstream,
    /// The rules in the file, and those with which the registry has started.
    written: Option<Rules>,
    running: Option<Rules>,
    /// `history.undo`
    undo: Option<&'static str>,
    is_mirror: bool,
    is_collecting: bool,
    history: Vec<String>,
    /// How often the history has come to each outcome.
    reached: BTreeMap<&'static str, usize>,
}

impl World {
    pub(super) fn new(deployment: Box<dyn Deployment>, seed: u64) -> Self {
        Self {
            seed,
            rng: Rng::new(seed),
            model: Model::default(),
            deployment,
            upstream: MockUpstream::start(),
            written: None,
            running: None,
            undo: None,
            is_mirror: false,
            is_collecting: false,
            history: Vec::new(),
            reached: BTreeMap::new(),
        }
    }

    pub(super) fn begin(&mut self) {
        for (repository, tag) in CACHED {
            let image = self.image(repository);
            self.upstream.push(repository, tag, &image);
        }
        if self.avoids_restarts() {
            self.written = Some(Rules::ON_REQUEST);
            self.set_undo(PERIODS[0]);
            return (0..3).for_each(|_| self.push());
        }
        self.step(Step::ChangeUndo);
        for _ in 0..8 {
            self.push();
        }
        self.edit_rules();
    }

    /// The short history of a cluster has no time for them.
    fn avoids_restarts(&self) -> bool {
        is_short(self.seed) && self.deployment.directory().is_none()
    }

    pub(super) fn history(&self) -> &[String] {
        &self.history
    }

    pub(super) fn reached(&self) -> &BTreeMap<&'static str, usize> {
        &self.reached
    }

    pub(super) fn step(&mut self, step: Step) {
        match step {
            Step::Push => self.push(),
            Step::Sign => self.sign_any(),
            Step::Mistake => self.make_any_mistake(),
            Step::Undo => self.undo_any(),
            Step::UndoInOtherRepository => self.undo_in_other_repository(),
            Step::ChangeUndo => {
                let period = PERIODS[self.rng.size(0, PERIODS.len())];
                self.set_undo(period);
            }
            Step::ReadHistory => self.read_history(),
            Step::EditRules => self.edit_rules(),
            Step::RunRetention => self.run_retention(),
            Step::RestoreRemoved => self.restore(),
            Step::Collect => self.collect(),
            Step::CollectNow => self.collect_now(&[Step::Push, Step::Mistake, Step::Undo]),
            Step::FillStorage => self.fill_storage(),
            Step::SwitchMirror => self.switch_mirror(),
            Step::UseMirror => self.use_mirror(),
            Step::Kill => self.restart_after_kill(),
            Step::Copy => self.copy(),
            Step::FlipByte => self.flip_a_byte(),
        }
        self.check();
    }

    fn note(&mut self, step: String) {
        self.history.push(step);
    }

    fn reach(&mut self, outcome: &'static str) {
        *self.reached.entry(outcome).or_default() += 1;
    }

    fn prepare(&self, arguments: &[&str]) -> Run {
        let config = self.deployment.config();
        let command = command().args(arguments).arg(&config).deadline(DEADLINE);
        command.dir(config.parent().expect("a directory"))
    }

    /// With a full bucket, only the leading node takes a command.
    fn command(&self, arguments: &[&str]) -> Output {
        let homes = self.deployment.homes();
        wait_for("a node takes the command", DEADLINE, || {
            let mut outputs = homes
                .iter()
                .map(|it| self.prepare(arguments).dir(it).output());
            outputs.find(|it| !it.printed().contains("run it at the leading node"))
        })
    }

    fn repository(&self, name: &str) -> Repository {
        self.deployment.client().repository(name)
    }

    fn is_mirrored(&self, repository: &str) -> bool {
        self.is_mirror && repository.starts_with("partner/")
    }

    fn repositories_with_tags(&self) -> BTreeSet<&'static str> {
        self.model.tags.keys().map(|name| name.0).collect()
    }

    /// A new image or index.
    fn image(&mut self, mark: &str) -> Content {
        let is_index = self.rng.below(4) == 0;
        self.image_or_index(mark, is_index)
    }

    fn image_or_index(&mut self, mark: &str, is_index: bool) -> Content {
        let mark = format!("{mark} {}", self.history.len());
        let mut platform = |architecture| {
            let layers = match self.rng.below(3) {
                0 => self.rng.next() >> 32,
                _ => self.rng.below(LAYERS),
            };
            let image = Image::new(layers).layer_size(512);
            let image = image.architecture(architecture);
            image.annotation("step", &mark).build()
        };
        if is_index {
            return Content::index(Family::Oci, &[platform("amd64"), platform("arm64")]);
        }
        platform("amd64")
    }

    /// A tag that accepts pushes, and stays.
    fn any_tag(&mut self) -> (ImageName, Content) {
        let tags = self.model.tags.iter();
        let tags: Vec<_> = tags
            .filter(|(name, it)| !self.is_mirrored(name.0) && !it.may_go)
            .collect();
        if let Some(&(name, tagged)) = tags.get(self.rng.size(0, tags.len())) {
            return (name.clone(), tagged.content.clone());
        }
        self.push();
        self.any_tag()
    }

    fn push(&mut self) {
        let repository = match REPOSITORIES[self.rng.size(0, REPOSITORIES.len())] {
            "partner/app" if self.is_mirror => "team/web",
            repository => repository,
        };
        let tags = match (self.rng.below(5), self.history.len()) {
            (0, _) => vec!["latest".to_owned()],
            (1, number) => vec![format!("pr-{number}")],
            (2, number) => vec![format!("v{number}"), "latest".to_owned()],
            (_, number) => vec![format!("v{number}")],
        };
        let image = self.image(repository);
        for tag in tags {
            self.push_image(&(repository, tag), image.clone());
        }
    }

    fn push_image(&mut self, name: &ImageName, image: Content) {
        self.note(format!("push {name:?} {}", image.root().digest));
        let was_repeated = self.upload(name.0, &name.1, &image);
        self.model.push(name, image);
        self.model.doubt_history(|it| was_repeated && it == name);
        self.expose_to_jobs();
    }

    /// Returns whether the push was repeated: a collection may take the layers of a push that outlasts `gc.window`.
    fn upload(&self, name: &str, reference: &str, image: &Content) -> bool {
        let push = || push_like_docker(&self.repository(name), reference, image);
        let mut attempts = 0;
        let answer = poll(DEADLINE, || {
            attempts += 1;
            let answer = push();
            let is_late = answer.status == 400 && answer.text().contains("BLOB_UNKNOWN");
            let is_repeated = answer.status == 503 || (is_late && self.may_collect());
            (!is_repeated).then_some(answer)
        });
        answer.unwrap_or_else(push).expect_status(201);
        attempts > 1
    }

    fn sign_any(&mut self) {
        let ((repository, _), image) = self.any_tag();
        let signed = &image.manifests()[self.rng.size(0, image.manifests().len())];
        let has_tag = self.rng.below(2) == 0;
        self.sign(repository, signed, has_tag);
    }

    fn sign(&mut self, repository: &'static str, signed: &Document, has_tag: bool) {
        let signature = Image::new(self.rng.next() >> 32).layers(1).layer_size(64);
        let (reference, content) = if has_tag {
            (
                format!("sha256-{}.sig", signed.digest.hex()),
                signature.build(),
            )
        } else {
            let referrer = signature.subject(signed).build();
            (referrer.root().digest.to_string(), referrer)
        };
        self.note(format!(
            "sign {repository}@{} as {reference}",
            signed.digest
        ));
        self.upload(repository, &reference, &content);
        self.model.sign(Signature {
            repository,
            signed: signed.clone(),
            reference,
            content,
        });
    }

    fn mirror_settings(&self) -> String {
        let url = self.upstream.url();
        let mirror = format!("mirrors: {{partner: {{remoteurl: '{url}', ttl: 1s}}}}\n");
        if self.is_mirror {
            mirror
        } else {
            String::new()
        }
    }

    fn undo_settings(&self) -> String {
        self.undo
            .map_or_else(String::new, |it| format!("history: {{undo: {it}}}\n"))
    }

    fn write_settings(&mut self) {
        let rules = self.written.map_or_default(Rules::yaml);
        let (mirror, undo) = (self.mirror_settings(), self.undo_settings());
        let settings = format!("gc: {{grace: 0s, window: 1s}}\n{rules}{mirror}{undo}");
        self.deployment.write_settings(&settings);
    }

    /// Beside scheduled runs, the model could not tell which tags a deletion or a restoration meets.
    fn pause_schedule(&mut self) {
        if [self.running, self.written]
            .iter()
            .flatten()
            .any(|it| it.is_scheduled)
        {
            self.note("retention only on request".to_owned());
            self.written = self.written.map(|rules| Rules {
                is_scheduled: false,
                ..rules
            });
            self.write_settings();
            self.restart();
        }
    }

    /// Operators do not always restart the registry afterwards.
    fn edit_rules(&mut self) {
        let rules = Rules::random(&mut self.rng);
        self.note(format!("write {rules:?}"));
        self.written = Some(rules);
        self.write_settings();
        let is_valid = self.command(&["check"]).status.success();
        assert_eq!(is_valid, rules.mistake.is_none(), "check of {rules:?}");
        if self.rng.below(3) > 0 {
            self.restart();
        }
    }

    /// Whether it succeeds or refuses, it may remove only what the rules in the file do not keep.
    fn run_retention(&mut self) {
        self.command(&["retention", "preview", "--config"]);
        let ran = self.command(&["retention", "run", "--config"]);
        self.note(format!("retention run: {}", ran.printed().trim()));
        self.model.expose_to(self.written.expect("rules"));
        self.check_tags();
    }

    fn restore(&mut self) {
        let removed: Vec<_> = self.model.removed.keys().cloned().collect();
        let Some(name) = removed.get(self.rng.size(0, removed.len())) else {
            return;
        };
        // The command needs the file with which the registry has started.
        if self.running != self.written {
            self.restart();
        }
        let image = format!("{}:{}", name.0, name.1);
        self.note(format!("restore {image}"));
        let restored = self.command(&["retention", "restore", &image, "--config"]);
        let output = restored.printed();
        assert!(output.contains(&format!("{image} restored")), "{output}");
        let digest = self.model.removed[name].digest().to_owned();
        self.model.restore(name, &digest);
    }

    fn switch_mirror(&mut self) {
        self.is_mirror = !self.is_mirror;
        self.note(format!("partner is a mirror: {}", self.is_mirror));
        self.write_settings();
        self.restart();
    }

    fn use_mirror(&mut self) {
        if !self.is_mirror {
            return self.switch_mirror();
        }
        let (repository, tag) = CACHED[self.rng.size(0, CACHED.len())];
        let (repository, image) = (
            format!("partner/{repository}"),
            format!("partner/{repository}:{tag}"),
        );
        self.note(format!("prefetch {image}, and evict {repository}"));
        self.command(&["mirror", "prefetch", &image, "--config"]);
        self.command(&["mirror", "evict", &repository, "--config"]);
    }

    /// The new process runs the rules in the file.
    fn restart(&mut self) {
        self.note("restart".to_owned());
        self.deployment.restart();
        self.running = self.written;
        self.check();
        self.model.end_exposure();
        self.expose_to_jobs();
    }

    fn restart_after_kill(&mut self) {
        self.note("kill -9".to_owned());
        self.deployment.kill();
        self.restart();
    }

    /// A mirror collects after it has evicted.
    fn may_collect(&self) -> bool {
        self.is_collecting || self.is_mirror
    }

    fn expose_to_jobs(&mut self) {
        if let Some(rules) = self.running.filter(|rules| rules.is_scheduled) {
            self.model.expose_to(rules);
        }
        if self.may_collect() {
            self.model.expose_to_collection();
        }
    }

    /// Also: each signature of a tagged image is whole, and no tag has returned by itself.
    fn check(&mut self) {
        let with_tags = self.repositories_with_tags();
        self.check_tags();
        let emptied = &with_tags - &self.repositories_with_tags();
        assert!(
            emptied.is_empty(),
            "{emptied:?} lost all tags without a command"
        );
        for signature in self.model.expected_signatures() {
            let repository = self.repository(signature.repository);
            assert_whole(&repository, &signature.reference, &signature.content);
        }
        for (name, tag) in self.model.absent_tags() {
            available(|| self.repository(name).manifest(tag)).expect_status(404);
        }
    }

    /// Each tag has its whole image, unless retention was allowed to remove it.
    fn check_tags(&mut self) {
        self.expose_to_jobs();
        for (name, tagged) in self.model.tags.clone() {
            let repository = self.repository(name.0);
            let answer = available(|| repository.manifest(&name.1));
            if answer.status == 404 && tagged.may_go {
                self.note(format!("  retention has removed {name:?}"));
                self.model.remove(&name);
                continue;
            }
            let is_served = answer.status == 200 && answer.body == tagged.content.root().bytes;
            assert!(is_served, "{name:?} is lost: {}", answer.text());
            assert_parts(&repository, &tagged.content);
        }
    }
}
