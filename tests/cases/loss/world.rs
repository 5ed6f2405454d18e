//! A registry, its operator and its clients: the steps of a history, and the check after each.

use std::collections::BTreeSet;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{
    Content, Family, Image, MockUpstream, Options, Output, Registry, Repository, wait_until,
};

use super::agreement;
use super::files::{FlippedByte, copy_without_times};
use super::model::{ImageName, Model, Signature};
use super::rules::Rules;
use crate::failures::rng::Rng;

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
/// Images have the layers of one of so many seeds, so that repositories and the mirror share them.
const LAYERS: u64 = 12;
pub(super) const DEADLINE: Duration = Duration::from_mins(2);

pub(super) struct World {
    rng: Rng,
    model: Model,
    registry: Registry,
    upstream: MockUpstream,
    /// The configuration without rules and mirror.
    base: String,
    /// The rules in the file, and those with which the registry has started.
    written: Option<Rules>,
    running: Option<Rules>,
    is_mirror: bool,
    history: Vec<String>,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let options = Options::default().yaml("gc: {grace: 0s, window: 1s}");
        let registry = Registry::roadstead(options);
        let mut world = Self {
            rng: Rng::new(seed),
            model: Model::default(),
            base: std::fs::read_to_string(registry.config()).expect("the configuration"),
            registry,
            upstream: MockUpstream::start(),
            written: None,
            running: None,
            is_mirror: false,
            history: Vec::new(),
        };
        for (repository, tag) in CACHED {
            let image = world.image(repository);
            world.upstream.push(repository, tag, &image);
        }
        for _ in 0..8 {
            world.push();
        }
        world.edit_rules();
        world
    }

    pub(super) fn history(&self) -> &[String] {
        &self.history
    }

    pub(super) fn step(&mut self) {
        let with_tags = self.repositories_with_tags();
        let choice = self.rng.below(40);
        match choice {
            0..5 => self.run_retention(),
            5..17 => self.push(),
            17..20 => self.sign(),
            20..24 => self.edit_rules(),
            24..27 => self.restore(),
            27..30 => self.collect(),
            30..32 => self.switch_mirror(),
            32..34 => self.use_mirror(),
            34 => self.restart_after_kill(),
            35..37 => self.copy(),
            _ => self.flip_a_byte(),
        }
        self.check();
        let emptied = &with_tags - &self.repositories_with_tags();
        assert!(
            choice < 5 || emptied.is_empty(),
            "{emptied:?} lost all tags without a command"
        );
    }

    /// The mirror's content expires, a collection takes all that it may, and every removed tag is restored.
    pub(super) fn finish(&mut self) {
        self.written = self.written.map(|rules| Rules {
            is_scheduled: false,
            ..rules
        });
        self.is_mirror = true;
        self.write_settings();
        self.restart();
        let cached = self.registry.repository("partner/base");
        let digest = cached.manifest("v1").expect_status(200);
        let digest = digest.expect_header("docker-content-digest");
        let link = format!(
            "docker/registry/v2/repositories/partner/base/_manifests/revisions/{}/link",
            digest.replace(':', "/")
        );
        self.note("wait until the mirror evicts".to_owned());
        wait_until("the mirror has evicted its image", DEADLINE, || {
            !self.registry.root().join(&link).is_file()
        });
        self.registry.stop();
        self.collect_with(&["--delete-untagged"]);
        self.restart();
        while !self.model.removed.is_empty() {
            self.restore();
        }
        self.check();
    }

    fn note(&mut self, step: String) {
        self.history.push(step);
    }

    fn command(&self, arguments: &[&str]) -> Output {
        let config = self.registry.config();
        let command = command().args(arguments).arg(&config).deadline(DEADLINE);
        command.dir(config.parent().expect("a directory")).ends()
    }

    fn repositories_with_tags(&self) -> BTreeSet<&'static str> {
        self.model.tags.keys().map(|name| name.0).collect()
    }

    /// A new image or index.
    fn image(&mut self, mark: &str) -> Content {
        let mark = format!("{mark} {}", self.history.len());
        let is_index = self.rng.below(4) == 0;
        let mut platform = |architecture| {
            let image = Image::new(self.rng.below(LAYERS)).layer_size(512);
            let image = image.architecture(architecture);
            image.annotation("step", &mark).build()
        };
        if is_index {
            return Content::index(Family::Oci, &[platform("amd64"), platform("arm64")]);
        }
        platform("amd64")
    }

    /// A tag that accepts pushes.
    fn any_tag(&mut self) -> Option<(ImageName, Content)> {
        let tags = self.model.tags.iter();
        let is_mirrored = |name: &ImageName| self.is_mirror && name.0.starts_with("partner/");
        let tags: Vec<_> = tags
            .filter(|(name, it)| !is_mirrored(name) && !it.may_go)
            .collect();
        let (name, tagged) = *tags.get(self.rng.size(0, tags.len()))?;
        Some((name.clone(), tagged.content.clone()))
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
            self.push_image((repository, tag), image.clone());
        }
    }

    fn push_image(&mut self, name: ImageName, image: Content) {
        self.note(format!("push {name:?} {}", image.root().digest));
        push_like_docker(&self.registry.repository(name.0), &name.1, &image);
        self.model.push(name, image);
    }

    fn sign(&mut self) {
        let Some(((repository, tag), signed)) = self.any_tag() else {
            return;
        };
        let signature = Image::new(LAYERS + self.rng.next() % 1000).layer_size(64);
        let (reference, content) = if self.rng.below(2) == 0 {
            let tag = format!("sha256-{}.sig", signed.root().digest.hex());
            (tag, signature.build())
        } else {
            let referrer = signature.subject(signed.root()).build();
            (referrer.root().digest.to_string(), referrer)
        };
        self.note(format!("sign {repository}:{tag} as {reference}"));
        push_like_docker(&self.registry.repository(repository), &reference, &content);
        let signatures = &mut self.model.signatures;
        signatures.retain(|it| it.repository != repository || it.reference != reference);
        signatures.push(Signature {
            repository,
            signed,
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

    fn write_settings(&self) {
        let rules = self.written.map(Rules::yaml).unwrap_or_default();
        let mirror = self.mirror_settings();
        let settings = format!("{}{rules}{mirror}", self.base);
        std::fs::write(self.registry.config(), settings).expect("the configuration");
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
    }

    fn restore(&mut self) {
        let removed: Vec<_> = self.model.removed.keys().cloned().collect();
        let Some(name) = removed.get(self.rng.size(0, removed.len())) else {
            return;
        };
        // The command needs the file with which the registry has started.
        self.restart();
        let image = format!("{}:{}", name.0, name.1);
        self.note(format!("restore {image}"));
        let restored = self.command(&["retention", "restore", &image, "--config"]);
        let output = restored.printed();
        assert!(output.contains(&format!("{image} restored")), "{output}");
        self.model.restore(name);
    }

    /// While the registry serves, a collection takes seconds.
    fn collect(&mut self) {
        let is_stopped = self.rng.below(6) > 0;
        if is_stopped {
            self.registry.stop();
        }
        let untagged: &[&str] = [&[][..], &["--delete-untagged"]][self.rng.size(0, 2)];
        self.collect_with(untagged);
        if is_stopped {
            self.restart();
        }
    }

    fn collect_with(&mut self, flags: &[&str]) {
        let is_stopped = self.registry.process().ended().is_some();
        if is_stopped {
            agreement::check(self.registry.root(), &self.mirror_settings());
        }
        let status = self.command(&[&["garbage-collect"], flags].concat()).status;
        self.note(format!(
            "garbage-collect {flags:?}, stopped: {is_stopped}, {status}"
        ));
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
        self.registry.restart();
        self.running = self.written;
        self.check();
        self.model.end_exposure();
        self.expose_to_schedule();
    }

    fn restart_after_kill(&mut self) {
        self.note("kill -9".to_owned());
        self.registry.kill();
        self.restart();
    }

    fn copy(&mut self) {
        // Without the records, a tag that goes at this moment could not be restored.
        let is_quiet = self.running.is_none_or(|rules| !rules.is_scheduled);
        let with_records = self.rng.below(3) > 0 || !is_quiet;
        self.note(format!("copy without times, with records: {with_records}"));
        self.registry.stop();
        copy_without_times(self.registry.root(), with_records, &mut self.rng);
        if !with_records {
            self.model.forget_removed();
        }
        self.restart();
    }

    /// A collection meets the damage. Then the file comes back from a backup, or a push heals what `verify` has found.
    fn flip_a_byte(&mut self) {
        let Some((name, image)) = self.any_tag() else {
            return;
        };
        self.registry.stop();
        let flipped = FlippedByte::of(self.registry.root(), &name, &image, &mut self.rng);
        self.note(format!("flip a byte of {name:?}: {flipped:?}"));
        self.collect_with(&["--delete-untagged"]);
        if self.written.is_some_and(|rules| rules.is_scheduled) || self.rng.below(2) == 0 {
            self.note("take the file from a backup".to_owned());
            flipped.undo();
            return self.restart();
        }
        self.registry.restart();
        self.running = self.written;
        let found = self.command(&["verify", "--content", "--config"]);
        let is_named = found.printed().contains(&format!("{}:{}", name.0, name.1));
        assert!(
            found.status.code() == Some(1) && is_named,
            "verify: {}",
            found.printed()
        );
        self.push_image(name, image);
    }

    fn expose_to_schedule(&mut self) {
        if let Some(rules) = self.running.filter(|rules| rules.is_scheduled) {
            self.model.expose_to(rules);
        }
    }

    /// Each tag has its whole image, unless retention was allowed to remove it. So has each signature of those.
    fn check(&mut self) {
        self.expose_to_schedule();
        for (name, tagged) in self.model.tags.clone() {
            let repository = self.registry.repository(name.0);
            let answer = repository.manifest(&name.1);
            if answer.status == 404 && tagged.may_go {
                self.note(format!("  retention has removed {name:?}"));
                self.model.remove(&name);
                continue;
            }
            let is_served = answer.status == 200 && answer.body == tagged.content.root().bytes;
            assert!(is_served, "{name:?} is lost: {}", answer.text());
            assert_parts(&repository, &tagged.content);
        }
        for signature in self.model.expected_signatures() {
            let repository = self.registry.repository(signature.repository);
            repository.assert_serves(&signature.reference, &signature.content);
        }
    }
}

/// Asks for nothing by the digest of the image itself, which would protect it.
fn assert_parts(repository: &Repository, image: &Content) {
    for child in image.root_and_children().1 {
        let answer = repository.manifest(&child.digest.to_string());
        let answer = answer.expect_status(200);
        assert!(answer.body == child.bytes, "{} differs", answer.request);
    }
    for blob in image.blobs() {
        let answer = repository.blob(&blob.digest).expect_status(200);
        assert!(answer.body == blob.bytes, "{} differs", answer.request);
    }
}

/// Uploads only the blobs that the registry says it lacks.
fn push_like_docker(repository: &Repository, reference: &str, image: &Content) {
    for blob in image.blobs() {
        let path = repository.path(&format!("blobs/{}", blob.digest));
        if repository.client().head(&path).status != 200 {
            let pushed = repository.push_blob(&blob.bytes, &blob.digest);
            pushed.expect_status(201);
        }
    }
    let (root, children) = image.root_and_children();
    for child in children {
        let pushed = repository.push_manifest(&child.digest.to_string(), child);
        pushed.expect_status(201);
    }
    repository.push_manifest(reference, root).expect_status(201);
}
