//! The mistakes of clients, their undo, and the history that tells of both.

use roadstead_tests::{Output, poll};
use serde_json::Value;

use super::World;
use crate::loss::DEADLINE;
use crate::loss::client::{assert_whole, available};
use crate::loss::model::{ImageName, Loss};

/// Values of `history.undo`, and whether they outlast a history.
pub(super) const PERIODS: [(Option<&str>, bool); 6] = [
    (Some("7d"), true),
    (Some("24h"), true),
    (Some("12h"), true),
    (Some("1s"), false),
    (Some("0"), false),
    (None, false),
];

#[derive(Debug, Clone, Copy)]
pub(super) enum Mistake {
    Overwrite,
    DeleteTag,
    DeleteDigest,
    DeleteRepository,
}

pub(super) const MISTAKES: [Mistake; 4] = [
    Mistake::Overwrite,
    Mistake::DeleteTag,
    Mistake::DeleteDigest,
    Mistake::DeleteRepository,
];

impl World {
    pub(super) fn set_undo(&mut self, (period, is_long): (Option<&'static str>, bool)) {
        self.note(format!("history.undo: {period:?}"));
        self.undo = period;

        // Until the restart, only the shorter period counts. A missing one leaves earlier losses as they are.
        self.model.has_guarantee &= is_long;
        if period.is_some() && !is_long {
            self.model.end_guarantees();
        }

        self.write_settings();
        self.restart();
        self.model.has_guarantee = is_long;
    }

    pub(super) fn make_any_mistake(&mut self) {
        self.pause_schedule();
        let (name, _) = self.any_tag();
        let mistake = MISTAKES[self.rng.size(0, 7) % MISTAKES.len()];
        self.make_mistake(mistake, &name);
    }

    pub(super) fn make_mistake(&mut self, mistake: Mistake, name: &ImageName) {
        self.note(format!("{mistake:?} {name:?}"));
        let digest = self.model.tags[name].digest().to_owned();
        match mistake {
            Mistake::Overwrite => {
                let image = self.image(name.0);
                self.push_image(name, image);
            }
            Mistake::DeleteTag => {
                self.delete(name.0, &name.1);
                self.model.change(name, None, "deletion");
            }
            Mistake::DeleteDigest => {
                self.delete(name.0, &digest);
                self.model.delete_images(name.0, Some(&digest), "deletion");
            }
            Mistake::DeleteRepository => {
                crate::web::delete_repository(self.deployment.client(), name.0);
                self.model.delete_images(name.0, None, "web_deletion");
            }
        }
        self.expose_to_jobs();
    }

    fn delete(&mut self, name: &'static str, reference: &str) {
        let repository = self.repository(name);
        let mut answer = repository.delete_manifest(reference);
        if answer.status == 503 {
            self.model.doubt_history(|it| it.0 == name);
            answer = available(|| repository.delete_manifest(reference));
            if answer.status == 404 {
                return;
            }
        }
        answer.expect_status(202);
    }

    /// Undoes a loss, in one of the forms of the command.
    pub(super) fn undo_any(&mut self) {
        self.pause_schedule();
        let mut losses = self.model.open_losses();
        losses.retain(|it| !self.is_mirrored(it.name.0));
        let Some(loss) = losses.get(self.rng.size(0, losses.len())) else {
            self.make_any_mistake();
            return self.undo_any();
        };
        match self.rng.below(5) {
            0 => self.undo_by_digest(loss),
            1 => self.undo_all(loss.name.0),
            _ => self.undo_by_tag(loss),
        }
    }

    pub(super) fn undo_by_tag(&mut self, loss: &Loss) {
        let (name, digest) = (&loss.name, loss.tagged.digest());
        let image = format!("{}:{}", name.0, name.1);
        let mut arguments = vec![image.as_str()];
        if self.model.previous(name) != Some(digest) {
            arguments.extend(["--digest", digest]);
        }
        let output = self.run_restore(name.0, &arguments);
        let is_back = self.model.has(loss);
        assert!(
            is_back || !output.status.success(),
            "a refusal exits with 0"
        );
        self.judge(loss, is_back);
    }

    fn undo_by_digest(&mut self, loss: &Loss) {
        let (name, digest) = (loss.name.0, loss.tagged.digest());
        let output = self.run_restore(name, &[&format!("{name}@{digest}")]);
        let is_back = restored(&output).iter().any(|it| it["digest"] == digest);
        if is_back {
            assert_whole(&self.repository(name), digest, &loss.tagged.content);
        }
        self.judge(loss, is_back);
    }

    /// Each tag gets the first image that it has lost.
    fn undo_all(&mut self, repository: &'static str) {
        let mut expected = self.model.first_losses(repository);
        expected.retain(|it| !self.model.has(it));
        self.run_restore(repository, &[repository, "--since", "24h"]);
        self.model.forget_replacing_signatures(repository);
        for loss in expected {
            self.judge(&loss, self.model.has(&loss));
        }
    }

    /// The model takes the restored tags, so the next check pulls them, and finds all others unchanged.
    fn run_restore(&mut self, repository: &'static str, arguments: &[&str]) -> Output {
        let output = self.command(&[&["restore"], arguments, &["--json", "--config"]].concat());
        self.note(format!(
            "restore {arguments:?}: {}",
            output.printed().trim()
        ));
        for image in restored(&output) {
            assert_eq!(image["repository"], repository);
            if image["tag"].is_null() {
                let digest = image["digest"].as_str().expect("a digest");
                self.model.restored_by_digest.insert(digest.to_owned());
            }
            if let Some(tag) = image["tag"]
                .as_str()
                .filter(|it| !it.starts_with("sha256-"))
            {
                let digest = image["digest"].as_str().expect("a digest");
                self.model.restore(&(repository, tag.to_owned()), digest);
            }
        }
        self.expose_to_jobs();
        output
    }

    fn judge(&mut self, loss: &Loss, is_back: bool) {
        let (name, digest) = (&loss.name, loss.tagged.digest());
        assert!(
            is_back || !loss.is_certain,
            "{name:?} did not get {digest} back"
        );
        self.reach(match (loss.is_certain, is_back) {
            (true, _) if loss.has_met_collection => "undone after a collection",
            (true, _) => "undone before a collection",
            (false, true) => "undone outside the period",
            (false, false) => "refused outside the period",
        });
    }

    /// A repository does not get the image of another, also after an attempt to delete it there.
    pub(super) fn undo_in_other_repository(&mut self) {
        let ((owner, _), image) = self.any_tag();
        let name = if owner == "tools" {
            "team/app"
        } else {
            "tools"
        };
        let (repository, digest) = (self.repository(name), image.root().digest.as_str());
        available(|| repository.delete_manifest(digest)).expect_status(404);
        for image in [format!("{name}@{digest}"), format!("{name}:other@{digest}")] {
            let output = self.run_restore(name, &[&image]);
            assert_eq!(output.status.code(), Some(1));
        }
        available(|| repository.manifest(digest)).expect_status(404);
        self.reach("refused in another repository");
    }

    /// A slow store may save an entry after its push was answered.
    pub(super) fn read_history(&mut self) {
        for repository in self.model.repositories() {
            let difference = || {
                let output = self.command(&["history", repository, "-n0", "--json", "--config"]);
                self.model
                    .compare_history(repository, &list(&output, "changes"))
            };
            if poll(DEADLINE / 4, || difference().is_none().then_some(())).is_none() {
                assert_eq!(difference(), None);
            }
        }
        self.reach("history compared");
    }
}

fn restored(output: &Output) -> Vec<Value> {
    list(output, "restored")
}

/// A command that finds nothing prints no document.
fn list(output: &Output, key: &str) -> Vec<Value> {
    let document: Value = serde_json::from_str(&output.text()).unwrap_or_default();
    document[key].as_array().cloned().unwrap_or_default()
}
