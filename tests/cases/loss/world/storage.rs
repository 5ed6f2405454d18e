//! What happens to the storage: collections, lack of space, copies and damage.

use std::path::PathBuf;

use roadstead_tests::{Image, Output};

use super::World;
use crate::loss::client::{assert_whole, available, push_like_docker};
use crate::loss::deployment::NODES;
use crate::loss::files::{FlippedByte, copy_without_times};
use crate::loss::steps::Step;
use crate::loss::{agreement, is_short};

const NOW: [&str; 3] = ["garbage-collect", "--now", "--delete-untagged"];

impl World {
    fn directory(&self) -> PathBuf {
        self.deployment.directory().expect("a directory").to_owned()
    }

    /// While the registry serves, a collection takes seconds.
    pub(super) fn collect(&mut self) {
        let untagged: &[&str] = [&[][..], &["--delete-untagged"]][self.rng.size(0, 2)];
        if self.rng.below(6) == 0 || self.deployment.directory().is_none() {
            return self.collect_with(untagged);
        }
        self.deployment.stop();
        self.collect_stopped(untagged);
        self.restart();
    }

    pub(super) fn collect_stopped(&mut self, flags: &[&str]) {
        self.note("stopped".to_owned());
        let settings = self.mirror_settings() + &self.undo_settings();
        agreement::check(&self.directory(), &settings);
        self.collect_with(flags);
    }

    fn collect_with(&mut self, flags: &[&str]) {
        let status = self.command(&[&["garbage-collect"], flags].concat()).status;
        self.note(format!("garbage-collect {flags:?}: {status}"));
        self.model.expose_to_collection();
    }

    /// Clients repeat these steps meanwhile.
    pub(super) fn collect_now(&mut self, beside: &[Step]) {
        self.pause_schedule();
        self.note(format!("{NOW:?} begins"));
        self.is_collecting = true;
        self.expose_to_jobs();
        let command = self.prepare(&NOW);
        let collection = std::thread::spawn(|| command.output());
        let most = if is_short(self.seed) { 3 } else { 15 };
        for step in beside.iter().cycle().take(most) {
            self.step(*step);
            self.reach("step beside a collection");
            if collection.is_finished() {
                break;
            }
        }
        self.assert_collected(&collection.join().expect("the command ends"));
        self.is_collecting = false;
    }

    /// Only doubtful settings excuse a failure.
    fn assert_collected(&mut self, output: &Output) {
        self.note(format!("collected: {}", output.printed().trim()));
        self.model.expose_to_collection();
        let is_doubtful = [self.written, self.running]
            .iter()
            .flatten()
            .any(|it| it.mistake.is_some());
        assert!(output.status.success() || is_doubtful, "{}", output.status);
    }

    /// Without space, a push leaves no half image, and the operator restarts, runs retention and collects.
    pub(super) fn fill_storage(&mut self) {
        self.pause_schedule();
        self.note("the storage is full".to_owned());
        self.deployment.set_full(true);
        let (image, repository) = (
            Image::new(self.rng.next() >> 32).build(),
            self.repository("full"),
        );
        let pushed = push_like_docker(&repository, "v1", &image);
        self.note(format!("push: {} {}", pushed.status, pushed.text()));
        // A job may have freed some space meanwhile.
        if pushed.status == 201 || available(|| repository.manifest("v1")).status != 404 {
            assert_whole(&repository, "v1", &image);
        }
        if !self.avoids_restarts() && self.rng.below(2) == 0 {
            self.restart();
        }
        self.run_retention();
        self.deployment.set_full(true);
        let output = self.command(&NOW);
        self.assert_collected(&output);
        self.check();
        self.deployment.set_full(false);
        for _ in 0..NODES {
            let repository = self.repository("full");
            available(|| push_like_docker(&repository, "v1", &image)).expect_status(201);
        }
        self.reach("collected without space");
    }

    pub(super) fn copy(&mut self) {
        // Without the records, a tag that goes at this moment could not be restored.
        let is_quiet = self.running.is_none_or(|rules| !rules.is_scheduled);
        let with_records = self.rng.below(3) > 0 || !is_quiet;
        self.note(format!("copy without times, with records: {with_records}"));
        self.deployment.stop();
        copy_without_times(&self.directory(), with_records, &mut self.rng);
        if !with_records {
            self.model.forget_records();
        }
        self.restart();
    }

    /// A collection meets the damage. Then the file comes back from a backup, or a push heals what `verify` has found.
    pub(super) fn flip_a_byte(&mut self) {
        let (name, image) = self.any_tag();
        self.deployment.stop();
        let flipped = FlippedByte::of(&self.directory(), &name, &image, &mut self.rng);
        self.note(format!("flip a byte of {name:?}: {flipped:?}"));
        self.collect_stopped(&["--delete-untagged"]);
        if self.written.is_some_and(|rules| rules.is_scheduled) || self.rng.below(2) == 0 {
            self.note("take the file from a backup".to_owned());
            flipped.undo();
            return self.restart();
        }
        self.deployment.restart();
        self.running = self.written;
        self.model.doubt_history(|it| *it == name);
        let found = self.command(&["verify", "--content", "--config"]);
        let is_named = found.printed().contains(&format!("{}:{}", name.0, name.1));
        assert!(
            found.status.code() == Some(1) && is_named,
            "verify: {}",
            found.printed()
        );
        self.push_image(&name, image);
    }
}
