//! What an operator may expect to pull and to restore. The model knows the true order of pushes, and nothing of the storage.

use std::collections::{BTreeMap, BTreeSet};

use roadstead_tests::{Content, Document};
use serde_json::Value;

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

/// A tag has lost an image. A restoration does not end the right to another one.
#[derive(Debug, Clone)]
pub(super) struct Loss {
    pub(super) name: ImageName,
    pub(super) tagged: Tagged,
    /// `history.undo` has covered it all the time.
    is_guaranteed: bool,
    /// No collection was allowed to take the image, so its restoration must succeed.
    pub(super) is_certain: bool,
    pub(super) has_met_collection: bool,
}

/// An entry that the history must have.
#[derive(Debug)]
struct Change {
    cause: &'static str,
    old: Option<String>,
    new: Option<String>,
    /// A scheduled run may have removed the old image just before.
    may_follow_retention: bool,
}

#[derive(Debug)]
pub(super) struct Signature {
    pub(super) repository: &'static str,
    /// An image, or one of its platforms.
    pub(super) signed: Document,
    /// Its tag, or the digest of a referrer.
    pub(super) reference: String,
    pub(super) content: Content,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) tags: BTreeMap<ImageName, Tagged>,
    /// Removed by retention, and to be restored at any time.
    pub(super) removed: BTreeMap<ImageName, Tagged>,
    /// The oldest first.
    losses: Vec<Loss>,
    /// Whether `history.undo` outlasts the history.
    pub(super) has_guarantee: bool,
    changes: BTreeMap<ImageName, Vec<Change>>,
    /// Tags whose history may lack entries, or have others: after damage, lost records and failed requests.
    doubted: BTreeSet<ImageName>,
    /// The images that a command has restored without a tag.
    pub(super) restored_by_digest: BTreeSet<String>,
    signatures: Vec<Signature>,
    signature_pushes: BTreeMap<ImageName, usize>,
    pushes: u64,
}

impl Tagged {
    pub(super) fn digest(&self) -> &str {
        self.content.root().digest.as_str()
    }
}

impl Model {
    pub(super) fn push(&mut self, name: &ImageName, content: Content) {
        self.pushes += 1;
        let tagged = Tagged {
            content,
            pushed: self.pushes,
            is_restored: false,
            may_go: false,
        };
        self.change(name, Some(tagged), "push");
    }

    pub(super) fn change(&mut self, name: &ImageName, new: Option<Tagged>, cause: &'static str) {
        let old = self.tags.remove(name);
        let change = Change {
            cause,
            old: old.as_ref().map(|it| it.digest().to_owned()),
            new: new.as_ref().map(|it| it.digest().to_owned()),
            may_follow_retention: old.as_ref().is_some_and(|it| it.may_go),
        };
        self.removed.remove(name);
        self.tags.extend(new.map(|it| (name.clone(), it)));
        if change.old != change.new {
            self.changes.entry(name.clone()).or_default().push(change);
            self.losses.extend(old.map(|tagged| Loss {
                name: name.clone(),
                tagged,
                is_guaranteed: self.has_guarantee,
                is_certain: true,
                has_met_collection: false,
            }));
        }
        self.forget_unneeded_signatures();
    }

    /// By retention.
    pub(super) fn remove(&mut self, name: &ImageName) {
        let tagged = self.tags[name].clone();
        self.change(name, None, "retention");
        self.removed.insert(name.clone(), tagged);
    }

    /// Deletes one image of a repository with its tags, or all.
    pub(super) fn delete_images(
        &mut self,
        repository: &str,
        digest: Option<&str>,
        cause: &'static str,
    ) {
        let goes = |name: &ImageName, tagged: &Tagged| {
            name.0 == repository && digest.is_none_or(|it| it == tagged.digest())
        };
        self.removed.retain(|name, tagged| !goes(name, tagged));
        for (name, tagged) in self.tags.clone() {
            if goes(&name, &tagged) {
                self.change(&name, None, cause);
            }
        }
    }

    pub(super) fn restore(&mut self, name: &ImageName, digest: &str) {
        let mut losses = self.losses.iter().rev();
        let loss = losses.find(|it| it.name == *name && it.tagged.digest() == digest);
        assert!(loss.is_some(), "{name:?} has never lost {digest}");
        let tagged = loss.map(|it| Tagged {
            is_restored: true,
            may_go: false,
            ..it.tagged.clone()
        });
        self.change(name, tagged, "restore");
    }

    pub(super) fn end_guarantees(&mut self) {
        for loss in &mut self.losses {
            loss.is_guaranteed = false;
        }
    }

    /// A collection may take all that no period covers.
    pub(super) fn expose_to_collection(&mut self) {
        for loss in &mut self.losses {
            let removed = self.removed.get(&loss.name).map(Tagged::digest);
            loss.is_certain &= loss.is_guaranteed || removed == Some(loss.tagged.digest());
            loss.has_met_collection = true;
        }
        self.forget_unneeded_signatures();
    }

    /// Whether the tag has this image again.
    pub(super) fn has(&self, loss: &Loss) -> bool {
        self.tags.get(&loss.name).map(Tagged::digest) == Some(loss.tagged.digest())
    }

    /// The losses that are not undone, the oldest first.
    pub(super) fn open_losses(&self) -> Vec<Loss> {
        self.losses
            .iter()
            .filter(|it| !self.has(it))
            .cloned()
            .collect()
    }

    /// The tag's last other image, if the history must know it.
    pub(super) fn previous(&self, name: &ImageName) -> Option<&str> {
        let last = self
            .losses
            .iter()
            .rfind(|it| it.name == *name && !self.has(it))?;

        // A restoration, also one of the present image by its digest, is undone only with `--digest`.
        let is_restored = self.tags.get(name).is_some_and(|present| {
            present.is_restored || self.restored_by_digest.contains(present.digest())
        });
        (!self.doubted.contains(name) && !is_restored).then(|| last.tagged.digest())
    }

    /// The first loss of each tag whose history must be complete.
    pub(super) fn first_losses(&self, repository: &str) -> Vec<Loss> {
        let mut seen = self.doubted.clone();
        let own = self.losses.iter().filter(|it| it.name.0 == repository);
        own.filter(|it| seen.insert(it.name.clone()))
            .cloned()
            .collect()
    }

    pub(super) fn absent_tags(&self) -> impl Iterator<Item = &ImageName> {
        self.changes.keys().filter(|it| !self.tags.contains_key(it))
    }

    pub(super) fn repositories(&self) -> BTreeSet<&'static str> {
        self.changes.keys().map(|it| it.0).collect()
    }

    pub(super) fn doubt_history(&mut self, of: impl Fn(&ImageName) -> bool) {
        self.doubted
            .extend(self.changes.keys().filter(|it| of(it)).cloned());
    }

    /// The first difference from the output of `history`. Retention's entries do not count: a scheduled run may add one
    /// at any moment, and one is missing if its process ends after the removal.
    pub(super) fn compare_history(&self, repository: &str, shown: &[Value]) -> Option<String> {
        let is_removal = |it: &Value| {
            it["new"].is_null() && (it["cause"] == "retention" || it["cause"] == "outside")
        };
        let mut tags = self
            .changes
            .iter()
            .filter(|(name, _)| name.0 == repository && !self.doubted.contains(name));
        tags.find_map(|(name, changes)| {
            let expected: Vec<_> = changes
                .iter()
                .filter(|it| it.cause != "retention")
                .collect();
            let own = shown.iter().rev().filter(|it| it["tag"] == name.1);
            let own: Vec<_> = own.filter(|it| !is_removal(it)).collect();
            let agrees = own.len() == expected.len()
                && expected.iter().zip(&own).all(|(it, shown)| it.is(shown));
            (!agrees).then(|| format!("{name:?} had {expected:?}, but its history has {own:?}"))
        })
    }

    /// The history and the records of removed tags are lost.
    pub(super) fn forget_records(&mut self) {
        self.removed.clear();
        self.doubt_history(|_| true);
        for loss in &mut self.losses {
            loss.is_certain = false;
        }
        self.forget_unneeded_signatures();
    }

    pub(super) fn sign(&mut self, signature: Signature) {
        self.signatures.retain(|it| it.name() != signature.name());
        *self.signature_pushes.entry(signature.name()).or_default() += 1;
        self.signatures.push(signature);
    }

    /// Their tags have returned to an earlier signature.
    pub(super) fn forget_replacing_signatures(&mut self, repository: &str) {
        self.signatures
            .retain(|it| it.repository != repository || self.signature_pushes[&it.name()] == 1);
    }

    fn forget_unneeded_signatures(&mut self) {
        let certain = self.losses.iter().filter(|it| it.is_certain);
        let all = self
            .tags
            .iter()
            .chain(certain.map(|it| (&it.name, &it.tagged)));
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
        if !tag.starts_with('v') {
            return !rules.removes_others;
        }
        let newer = self.tags.iter().filter(|((other, tag), it)| {
            other == repository && tag.starts_with('v') && it.pushed > tagged.pushed
        });
        !tagged.is_restored && newer.count() < rules.newest
    }
}

impl Change {
    fn is(&self, shown: &Value) -> bool {
        let old = shown["old"].as_str();
        shown["cause"] == self.cause
            && shown["new"].as_str() == self.new.as_deref()
            && (old == self.old.as_deref() || (old.is_none() && self.may_follow_retention))
    }
}

impl Signature {
    fn name(&self) -> ImageName {
        (self.repository, self.reference.clone())
    }

    fn is_of(&self, name: &ImageName, tagged: &Tagged) -> bool {
        self.repository == name.0 && tagged.content.manifests().contains(&self.signed)
    }
}
