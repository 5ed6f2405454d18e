//! What an operator may expect to pull. The model knows the true order of pushes, and nothing of the storage.

use std::collections::BTreeMap;

use roadstead_tests::Content;

use super::rules::Rules;

/// A repository and a tag.
pub(super) type ImageName = (&'static str, String);

#[derive(Debug, Clone)]
pub(super) struct Tagged {
    pub(super) content: Content,
    /// The number of its push.
    pushed: u64,
    is_restored: bool,
    /// Rules that did not keep it have been in force.
    pub(super) may_go: bool,
}

#[derive(Debug)]
pub(super) struct Signature {
    pub(super) repository: &'static str,
    pub(super) signed: Content,
    /// Its tag, or the digest of a referrer.
    pub(super) reference: String,
    pub(super) content: Content,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) tags: BTreeMap<ImageName, Tagged>,
    /// Removed by retention, and to be restored at any time.
    pub(super) removed: BTreeMap<ImageName, Tagged>,
    pub(super) signatures: Vec<Signature>,
    pushes: u64,
}

impl Model {
    pub(super) fn push(&mut self, name: ImageName, content: Content) {
        self.pushes += 1;
        self.removed.remove(&name);
        let tagged = Tagged {
            content,
            pushed: self.pushes,
            is_restored: false,
            may_go: false,
        };
        self.tags.insert(name, tagged);
        self.forget_unneeded_signatures();
    }

    pub(super) fn remove(&mut self, name: &ImageName) {
        self.removed.extend(self.tags.remove_entry(name));
    }

    pub(super) fn restore(&mut self, name: &ImageName) {
        let mut tagged = self.removed.remove(name).expect("a removed tag");
        (tagged.is_restored, tagged.may_go) = (true, false);
        self.tags.insert(name.clone(), tagged);
    }

    /// The records of removed tags are lost.
    pub(super) fn forget_removed(&mut self) {
        self.removed.clear();
        self.forget_unneeded_signatures();
    }

    fn forget_unneeded_signatures(&mut self) {
        let all = self.tags.iter().chain(&self.removed);
        self.signatures
            .retain(|signature| all.clone().any(|(name, it)| signature.is_of(name, it)));
    }

    /// The signatures of images with a tag.
    pub(super) fn expected_signatures(&self) -> impl Iterator<Item = &Signature> {
        let is_tagged = |it: &&Signature| self.tags.iter().any(|(name, tag)| it.is_of(name, tag));
        self.signatures.iter().filter(is_tagged)
    }

    /// Retention may run by these rules now. Doubtful ones remove nothing.
    pub(super) fn expose_to(&mut self, rules: Rules) {
        if rules.mistake.is_some() {
            return;
        }
        let names = self.tags.keys().filter(|name| !self.is_kept(name, rules));
        let names: Vec<_> = names.cloned().collect();
        for name in names {
            self.tags.get_mut(&name).expect("a tag").may_go = true;
        }
    }

    /// No earlier run can remove anything now.
    pub(super) fn end_exposure(&mut self) {
        for tagged in self.tags.values_mut() {
            tagged.may_go = false;
        }
    }

    fn is_kept(&self, name: &ImageName, rules: Rules) -> bool {
        let ((repository, tag), tagged) = (name, &self.tags[name]);
        if !repository.starts_with("team/") || (rules.keeps_latest && tag == "latest") {
            return true;
        }
        let newer = self.tags.iter().filter(|((other, tag), it)| {
            other == repository && tag.starts_with('v') && it.pushed > tagged.pushed
        });
        tag.starts_with('v') && !tagged.is_restored && newer.count() < rules.newest
    }
}

impl Signature {
    fn is_of(&self, name: &ImageName, tagged: &Tagged) -> bool {
        self.repository == name.0 && self.signed.root() == tagged.content.root()
    }
}
