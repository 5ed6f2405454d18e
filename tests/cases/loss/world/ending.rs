//! The end of each history: every kind of mistake, collections that take all that they may, and the undo of all losses.

use roadstead_tests::wait_until;

use super::World;
use super::undo::{MISTAKES, PERIODS};
use crate::loss::DEADLINE;
use crate::loss::client::available;
use crate::loss::steps::Step;

/// The outcomes without which a history proves too little.
const REQUIRED: [(&str, usize); 5] = [
    ("undone after a collection", MISTAKES.len()),
    ("refused in another repository", 1),
    ("step beside a collection", 1),
    ("collected without space", 1),
    ("history compared", 1),
];

impl World {
    pub(in crate::loss) fn finish(&mut self) {
        self.pause_schedule();
        if !self.model.has_guarantee {
            self.set_undo(PERIODS[0]);
        }
        self.make_each_mistake();
        self.run_retention();
        self.collect_now(&[Step::Push]);
        if !self.avoids_restarts() {
            self.let_mirror_expire();
            if self.deployment.directory().is_some() {
                self.deployment.stop();
                self.collect_stopped(&["--delete-untagged"]);
            }
            self.switch_mirror();
        }
        while !self.model.removed.is_empty() {
            self.restore();
        }
        self.undo_each_loss();
        self.read_history();
        for (outcome, least) in REQUIRED {
            assert!(
                self.reached.get(outcome) >= Some(&least),
                "too seldom {outcome}"
            );
        }
    }

    /// Each hits an index with both kinds of signature.
    fn make_each_mistake(&mut self) {
        for (mistake, repository) in MISTAKES
            .into_iter()
            .zip(["team/app", "tools", "team/app", "team/web"])
        {
            let name = (repository, format!("v{}", self.history.len()));
            let index = self.image_or_index(repository, true);
            self.push_image(&name, index.clone());
            let has_tag = self.rng.below(2) == 0;
            self.sign(repository, index.root(), has_tag);
            self.sign(repository, &index.root_and_children().1[0], !has_tag);
            self.make_mistake(mistake, &name);
        }
    }

    fn let_mirror_expire(&mut self) {
        if !self.is_mirror {
            self.switch_mirror();
        }
        let cached = self.repository("partner/base");
        let digest = available(|| cached.manifest("v1")).expect_status(200);
        let digest = digest.expect_header("docker-content-digest");
        let link = format!(
            "docker/registry/v2/repositories/partner/base/_manifests/revisions/{}/link",
            digest.replace(':', "/")
        );
        self.note("wait until the mirror evicts".to_owned());
        wait_until("the mirror has evicted its image", DEADLINE, || {
            !self.deployment.has_file(&link)
        });
    }

    /// A tag is checked before it gets its next image.
    fn undo_each_loss(&mut self) {
        let mut unchecked = Vec::new();
        self.check();
        for loss in self.model.open_losses().iter().rev() {
            if unchecked.contains(&loss.name) {
                self.check();
                unchecked.clear();
            }
            if !self.model.has(loss) {
                self.undo_by_tag(loss);
                unchecked.push(loss.name.clone());
            }
        }
        self.check();
    }
}
