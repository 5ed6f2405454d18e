//! Reads the tags of the repositories that the rules name, and decides. Writes nothing, so that a preview needs no
//! registry.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use roadstead_config::{Config, RetentionSettings};
use roadstead_content::RegistryError;
use roadstead_images::{ImageReader, ManifestReader, RepositoryFilter, RepositoryNames};
use roadstead_journal::{History, Journal};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, NamePatterns, Tag};
use roadstead_replication::{OriginalPush, Records};
use roadstead_repository::{
    ManifestKey, ManifestUse, MirrorScope, PullTimes, StoreCopy, hold_periods, mirror_scope,
    read_tags, store_time,
};
use roadstead_storage_driver::{Driver, StorePath};
use roadstead_tag_rules::{
    Decision, DecisionTime, KeepReason, PushTime, RemoveReason, RetentionRules, TaggedImage,
    UnmatchedPatterns,
};
use tokio::time::Instant;

use crate::AT_ONCE;
use crate::leftovers::{LeftoverSettings, Leftovers, UntaggedDecision};
use crate::restored::apply_restorations;
use crate::unreliable_times::{UnreliableRecord, UnreliableTimes};

/// A long run reads the pull times again.
const PULLS_VALID: Duration = Duration::from_mins(1);

/// Decides which tags the rules remove, without removing them. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("RetentionPlanner({:?})", scope.rules)]
pub struct RetentionPlanner {
    store: Arc<dyn Driver>,
    reader: ManifestReader,
    scope: Arc<RuledRepositories>,
    /// Walks skip the other repositories.
    is_shown: Arc<dyn Fn(&Name) -> bool + Send + Sync>,
    /// The same for a reader who must learn nothing of the others, not even their rules.
    within: Option<NamePatterns>,
    leftovers: Arc<LeftoverSettings>,
    /// False while the store refuses pulls: then any image may have been pulled just now.
    pub(crate) knows_pulls: bool,
    pub(crate) records: Records,
    journal: Arc<Journal>,
}

/// The repositories that a rule names. Mirrors have rules of their own.
struct RuledRepositories {
    rules: RetentionRules,
    settings: RetentionSettings,
    config: Arc<Config>,
    mirrors: MirrorScope,
}

impl RepositoryFilter for RetentionPlanner {
    fn has(&self, name: &Name) -> bool {
        let is_within = self.within.as_ref().is_none_or(|within| within.has(name));
        is_within && self.has_rules_for(name) && (self.is_shown)(name)
    }

    fn may_have(&self, beginning: &str) -> bool {
        let within = self.within.as_ref();
        within.is_none_or(|within| within.may_have(beginning))
    }

    fn has_unreadable(&self) -> bool {
        true
    }
}

/// The decisions about the tags and untagged images of one repository.
#[derive(Debug)]
pub struct RepositoryDecisions {
    pub name: Name,
    pub images: Vec<(TaggedImage, Decision)>,
    /// See [`RepositoryWalk::lists_kept`].
    pub untagged: Vec<UntaggedDecision>,
    /// The repository cannot be read, and has no decisions.
    pub failure: Option<RegistryError>,
    pub(crate) unreliable: UnreliableTimes,
    /// Records of restorations that concern none of its tags any more.
    pub(crate) obsolete_records: Vec<StorePath>,
}

/// A tag that a rule matches and none keeps.
pub(crate) type TagToRemove<'a> = (&'a TaggedImage, &'a RemoveReason);

impl RepositoryDecisions {
    /// The untagged images that the run leaves to the garbage collection.
    pub(crate) fn released(&self) -> impl Iterator<Item = &UntaggedDecision> {
        self.untagged.iter().filter(|it| it.removal.is_some())
    }

    pub(crate) fn removed(&self) -> impl Iterator<Item = TagToRemove<'_>> {
        self.images
            .iter()
            .filter_map(|(image, decision)| match decision {
                Decision::Keep(_) => None,
                Decision::Remove(reason) => Some((image, reason)),
            })
    }
}

/// Iterates over the repositories in the order of their names, and decides about each.
#[derive(Debug)]
pub struct RepositoryWalk {
    planner: RetentionPlanner,
    names: RepositoryNames,
    /// Also lists the untagged images that stay, which needs more reads.
    pub lists_kept: bool,
    ahead: VecDeque<RepositoryDecisions>,
    pulls: KnownPulls,
    leftovers: Leftovers,
    pub(crate) unreliable: UnreliableRecord,
    copy: StoreCopy,
    unmatched: UnmatchedPatterns,
}

/// The pull times at a moment.
#[derive(Debug)]
struct KnownPulls {
    times: PullTimes,
    time: DecisionTime,
    has_marks: bool,
    read: Instant,
}

impl KnownPulls {
    async fn read(planner: &RetentionPlanner) -> Result<Self, RegistryError> {
        let store = &*planner.store;
        let now = store_time(store).await?;
        let times = PullTimes::load(store, hold_periods(&planner.scope.config).in_use).await?;
        let pulls_since = if planner.knows_pulls {
            times.recorded_since(Timestamp::from(now)).into()
        } else {
            now
        };
        Ok(Self {
            time: DecisionTime { now, pulls_since },
            has_marks: times.has_marks(Timestamp::from(now)),
            read: Instant::now(),
            times,
        })
    }

    /// Credits an image with the uses of these manifests.
    fn credit(&self, image: &mut TaggedImage, name: &Name, manifests: &[Digest]) {
        let uses = manifests
            .iter()
            .map(|it| self.times.find(ManifestKey::of(name, it)));
        let used = uses.fold(ManifestUse::default(), ManifestUse::merged);
        image.pulled = used.pulled.map(SystemTime::from);
        image.marked_until = used.marked_until.map(SystemTime::from);
    }
}

impl RetentionPlanner {
    /// `None` if the configuration has no rules, or if they seem mistyped.
    pub fn new(store: Arc<dyn Driver>, config: &Config) -> Option<Self> {
        let settings = config.retention.as_ref();
        let settings = settings.filter(|_| config.suspects.retention().is_none())?;
        let scope = RuledRepositories {
            rules: RetentionRules::new(&settings.rules),
            settings: settings.clone(),
            config: Arc::new(config.clone()),
            mirrors: mirror_scope(config),
        };
        let scope = Arc::new(scope);
        let reader = ManifestReader::uncached(Arc::clone(&store));
        Some(Self {
            records: Records::new(Arc::clone(&store)),
            journal: Arc::new(Journal::new(Arc::clone(&store))),
            store,
            reader,
            scope,
            is_shown: Arc::new(|_| true),
            within: None,
            knows_pulls: true,
            leftovers: Arc::new(LeftoverSettings::new(config)),
        })
    }

    /// A planner for a preview whose reader may see only these repositories.
    #[must_use]
    pub fn showing(&self, is_shown: impl Fn(&Name) -> bool + Send + Sync + 'static) -> Self {
        Self {
            is_shown: Arc::new(is_shown),
            ..self.clone()
        }
    }

    /// A planner for the administrator of these repositories. `None` stands for all.
    #[must_use]
    pub fn within(self, within: Option<NamePatterns>) -> Self {
        Self { within, ..self }
    }

    pub(crate) fn config(&self) -> Arc<Config> {
        Arc::clone(&self.scope.config)
    }

    pub(crate) fn settings(&self) -> &RetentionSettings {
        &self.scope.settings
    }

    /// Whether a rule names the repository.
    pub fn has_rules_for(&self, name: &Name) -> bool {
        self.scope.rules.has_repository(name) && !self.scope.mirrors.contains(name)
    }

    /// The images of a repository from which the next run removes tags, with these tags. With `untagged`, the untagged
    /// images that it removes.
    pub async fn due(
        &self,
        name: Name,
        untagged: bool,
    ) -> Result<HashMap<Digest, Vec<Tag>>, RegistryError> {
        let (walk, mut due) = (self.walk().await?, HashMap::<_, Vec<_>>::new());
        if untagged {
            let images = walk.leftovers.untagged(&name, false).await?.into_iter();
            return Ok(images.map(|it| (it.image.digest, Vec::new())).collect());
        }
        for (image, _) in walk.decide(name).await?.removed() {
            due.entry(image.digest.clone())
                .or_default()
                .push(image.tag.clone());
        }
        Ok(due)
    }

    pub async fn walk(&self) -> Result<RepositoryWalk, RegistryError> {
        self.walk_after("").await
    }

    /// Begins after the repository of this name.
    pub async fn walk_after(&self, last: &str) -> Result<RepositoryWalk, RegistryError> {
        self.records.refresh().await?;
        let pulls = KnownPulls::read(self).await?;
        let images = ImageReader::new(&self.store, &self.reader, &self.scope.config);
        Ok(RepositoryWalk {
            planner: self.clone(),
            names: RepositoryNames::new(None, last),
            lists_kept: false,
            ahead: VecDeque::new(),
            leftovers: Leftovers::new(images, &self.leftovers, pulls.time.now),
            pulls,
            unreliable: UnreliableRecord::load(&*self.store).await?,
            copy: StoreCopy::find(&*self.store).await?,
            unmatched: UnmatchedPatterns::new(&self.scope.settings.rules),
        })
    }
}

/// Gives tags their recorded push times. A signature keeps that of its file: its image may be on its way.
fn date_recorded(records: &Records, history: &History, images: &mut [TaggedImage]) {
    for image in images {
        if let (Some(file), None) = (image.pushed, image.subject())
            && let Some(pushed) = records.original_push(history, (&image.tag, &image.digest), file)
        {
            match (pushed, image.time) {
                (OriginalPush::Restored(time), _) => image.time = PushTime::Restored(time),
                (OriginalPush::At(time), PushTime::OfFile) => {
                    (image.pushed, image.file) = (Some(time), Some(file));
                }
                (OriginalPush::Between(earliest, latest), PushTime::OfFile) => {
                    (image.pushed, image.file) = (Some(latest), Some(file));
                    image.time = PushTime::Before(latest);
                    image.pushed_after = earliest.min(Some(latest));
                }
                // A restoration that the journal does not have yet.
                _ => {}
            }
        }
    }
}

impl RepositoryWalk {
    pub async fn next(&mut self) -> Result<Option<RepositoryDecisions>, RegistryError> {
        if self.ahead.is_empty() {
            let names = self.next_names().await?;
            let decisions = names.into_iter().flatten().map(|it| self.decide_all(it));
            self.ahead = join_all(decisions).await.into();
        }
        let Some(decided) = self.ahead.pop_front() else {
            return Ok(None);
        };
        self.add_matches(&decided);
        Ok(Some(decided))
    }

    /// The next repositories, about which the caller decides at once: the pull times are recent now.
    pub(crate) async fn next_names(&mut self) -> Result<Option<Vec<Name>>, RegistryError> {
        let planner = &self.planner;
        let names = self.names.next_batch(&*planner.store, planner).await?;
        if self.pulls.read.elapsed() > PULLS_VALID {
            self.pulls = KnownPulls::read(planner).await?;
        }
        Ok(names)
    }

    /// Records the patterns that have matched in this repository.
    pub(crate) fn add_matches(&mut self, decided: &RepositoryDecisions) {
        self.unmatched.add(&decided.name, &decided.images);
    }

    /// A sentence for each pattern that has matched nothing so far. A walk through a part of the registry cannot tell.
    pub fn unmatched_patterns(&self) -> Vec<String> {
        match self.planner.within {
            Some(_) => Vec::new(),
            None => self.unmatched.sentences(),
        }
    }

    pub(crate) async fn decide(&self, name: Name) -> Result<RepositoryDecisions, RegistryError> {
        let RetentionPlanner { store, scope, .. } = &self.planner;
        let tags = read_tags(&**store, &name).await?.into_iter();
        // Tags with an invalid name or a torn link are left alone.
        let tags = tags.filter_map(|it| Some(TaggedImage::new(it.tag()?, it.target?, it.modified)));
        let mut images: Vec<TaggedImage> = tags.collect();
        images.sort_unstable_by(|one, other| one.tag.cmp(&other.tag));
        let now = self.pulls.time.now + self.pulls.read.elapsed();
        let time = (now.into(), scope.settings.in_use);
        let obsolete_records = apply_restorations(&**store, &name, &mut images, time).await?;
        let mut history = self.planner.journal.read(&name, None).await?;
        history.copy = self.copy;
        date_recorded(&self.planner.records, &history, &mut images);
        let mut unreliable = UnreliableTimes::default();
        if scope.rules.has_newest(&name) {
            let tags = (&name, images.as_mut_slice());
            unreliable = self
                .unreliable
                .apply(&**store, tags, self.copy, now)
                .await?;
        }
        for image in &mut images {
            let own = [image.digest.clone()];
            self.pulls.credit(image, &name, &own);
        }
        let decide = |images: &[TaggedImage]| {
            let decided = scope.rules.decide(&name, images, self.pulls.time);
            decided.unwrap_or_default()
        };
        let mut decisions = decide(&images);
        if self.pulls.has_marks || scope.rules.shortest_pull_period().is_some() {
            self.credit_platforms(&name, &mut images, &decisions)
                .await?;
            decisions = decide(&images);
        }
        let mut images: Vec<_> = images.into_iter().zip(decisions).collect();
        self.leftovers.revise(&name, &mut images).await?;
        // Also a signature whose image is gone.
        for (image, decision) in images.iter_mut().filter(|it| it.1.removes()) {
            if let Some(Ok(left)) = image.restored_until.map(|it| it.duration_since(now)) {
                *decision = Decision::Keep(KeepReason::Restored { left });
            } else if let Some(left) = self.planner.records.kept_by_peers(&name, &image.tag, now) {
                *decision = Decision::Keep(KeepReason::InUseAtPeer { left });
            }
        }
        Ok(RepositoryDecisions {
            name,
            images,
            untagged: Vec::new(),
            failure: None,
            unreliable,
            obsolete_records,
        })
    }

    /// Decides about the tags and the untagged images. A failure becomes a part of the result.
    pub(crate) async fn decide_all(&self, name: Name) -> RepositoryDecisions {
        let decided = async {
            let mut decided = self.decide(name.clone()).await?;
            decided.untagged = self.leftovers.untagged(&name, self.lists_kept).await?;
            Ok(decided)
        };
        decided
            .boxed()
            .await
            .unwrap_or_else(|error| RepositoryDecisions {
                name: name.clone(),
                images: Vec::new(),
                untagged: Vec::new(),
                failure: Some(error),
                unreliable: UnreliableTimes::default(),
                obsolete_records: Vec::new(),
            })
    }

    /// A use of a manifest counts for each index above it. Only the manifests of tags that look unused are read.
    async fn credit_platforms(
        &self,
        name: &Name,
        images: &mut [TaggedImage],
        decisions: &[Decision],
    ) -> Result<(), RegistryError> {
        let looks_unused = |at: &usize| {
            matches!(
                decisions[*at],
                Decision::Remove(_) | Decision::Keep(KeepReason::UnknownPulls { .. })
            )
        };
        let unused = (0..decisions.len()).filter(looks_unused);
        let unused: Vec<(usize, Digest)> =
            unused.map(|at| (at, images[at].digest.clone())).collect();
        let trees = stream::iter(unused).map(|(at, digest)| async move {
            Ok::<_, RegistryError>((at, self.planner.reader.tree(&digest).await?))
        });
        let mut trees = trees.buffer_unordered(AT_ONCE);
        while let Some((at, tree)) = trees.try_next().await? {
            self.pulls.credit(&mut images[at], name, &tree);
        }
        Ok(())
    }
}
