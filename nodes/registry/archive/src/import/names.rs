//! The repository and the tag that each entry of a layout gets.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::str::FromStr;

use roadstead_oci::{Digest, Name, References, Tag};

use crate::error::{ArchiveError, refusal};
use crate::image::{ManifestSource as _, Repository, Root, may_be_manifest};
use crate::layout::LayoutSource;
use crate::layout::index::{EntryNames, IndexEntry, without_host};
use crate::report::{ImageOutcome, Observer};
use crate::selection::{Selection, split_tag};

/// The tag that crane writes for an image that it has pulled by digest.
const NO_TAG: &str = "i-was-a-digest";

const COSIGN_KIND: &str = "dev.cosignproject.cosign/";

/// `REPOSITORY` or `REPOSITORY:TAG`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    repository: Name,
    pub(super) tag: Option<Tag>,
}

impl FromStr for Destination {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (repository, tag) = split_tag(text);
        let invalid = |error: &dyn std::fmt::Display| {
            format!(
                "{error}; write a name without the registry's address, such as team/app or team/app:v1"
            )
        };
        let repository = repository.parse::<Name>().map_err(|it| invalid(&it))?;
        let tag = tag.map(str::parse::<Tag>).transpose();
        let tag = tag.map_err(|it| invalid(&it))?;
        Ok(Self { repository, tag })
    }
}

#[derive(Debug, Clone, Default)]
pub struct Renaming {
    /// The repository for all images.
    pub to: Option<Destination>,
    /// Comes before each repository.
    pub prefix: Option<Name>,
}

impl Renaming {
    fn apply(&self, in_layout: Option<&Name>) -> Result<Name, String> {
        let name = self.to.as_ref().map(|it| &it.repository).or(in_layout);
        let name = name.ok_or(
            "the layout names no repository for this image; name one with --to REPOSITORY",
        )?;
        let Some(prefix) = &self.prefix else {
            return Ok(name.clone());
        };
        let prefixed = format!("{prefix}/{name}").parse();
        prefixed.map_err(|error| format!("{error}; choose a shorter --prefix"))
    }
}

/// The name of an entry in its layout.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct EntryName {
    pub(crate) repository: Option<Name>,
    pub(super) tag: Option<Tag>,
}

impl EntryName {
    /// `needs_repository` is false if `--to` replaces it: an invalid one does no harm then.
    pub(crate) fn of(names: &EntryNames, needs_repository: bool) -> Result<Self, String> {
        let texts =
            [&names.image, &names.reference].map(|it| it.as_deref().filter(|it| !it.is_empty()));
        let (mut repository, mut tag) = (names.repository.as_deref(), None);
        let mut has_name_alone = false;
        for (text, is_full) in texts.into_iter().zip([true, false]) {
            let Some(text) = text.filter(|it| it.parse::<Digest>().is_err()) else {
                continue;
            };
            if !is_full && !text.contains(['/', ':', '@']) {
                tag = Some(text);
                continue;
            }
            let (name, digest) = text.split_once('@').unzip();
            let (name, own_tag) = split_tag(name.unwrap_or(text));
            // containerd keeps our annotation when an image gets another name.
            let path = name.split_once('/').map_or(name, |it| it.1);
            let spellings = [name, path, path.trim_start_matches("library/")];
            repository = repository.filter(|it| !is_full || spellings.contains(it));
            repository = repository.or_else(|| Some(without_host(name)));
            tag = own_tag.or(tag);
            has_name_alone |= digest.is_none();
        }
        let tag = tag.or_else(|| has_name_alone.then_some("latest"));
        let tag = tag.filter(|it| *it != NO_TAG);
        let repository = repository.or_else(|| names.source.as_deref().filter(|_| tag.is_none()));
        let repository = match repository.map(str::parse::<Name>).transpose() {
            Err(error) if needs_repository => {
                return Err(format!("{error}; name another one with --to"));
            }
            repository => repository.unwrap_or_default(),
        };
        let tag = tag.map(str::parse::<Tag>).transpose();
        let tag = tag.map_err(|error| format!("{error}; export the image under another tag"))?;
        Ok(Self { repository, tag })
    }
}

/// The entries of a layout, by their names in the registry.
#[derive(Default)]
pub(super) struct Assignment {
    pub(super) repositories: Vec<Repository>,
    /// Selected entries whose names are refused.
    pub(super) failed: Vec<ImageOutcome>,
    /// Selected entries without any name. They fail unless they travel with an image: tools do not name its platforms and
    /// referrers.
    pub(super) nameless: Vec<ImageOutcome>,
}

pub(super) async fn assign(
    source: &LayoutSource<'_>,
    selection: &Selection,
    renaming: &Renaming,
    observer: &mut dyn Observer,
) -> Result<Assignment, ArchiveError> {
    let (mut assigned, mut all, mut nameless) = (Vec::new(), Assignment::default(), Vec::new());
    for (entry, name) in entry_names(&source.layout.entries, renaming.to.is_none()) {
        let (own, digest) = (name.as_ref().ok(), &entry.digest);
        let (repository, tag) =
            own.map_or((None, None), |it| (it.repository.as_ref(), it.tag.as_ref()));
        let is_selected =
            selection.select(repository, tag, digest) | selection.select(repository, None, digest);
        let is_nameless = own == Some(&EntryName::default());
        match name.and_then(|it| Ok((renaming.apply(it.repository.as_ref())?, it.tag))) {
            Ok((name, tag)) => {
                let mut root = Root {
                    tag,
                    digest: digest.clone(),
                };
                if is_selected {
                    settle_digest(source, entry, (&name, &mut root), observer).await?;
                }
                assigned.push((name, root, is_selected));
            }
            Err(why) => {
                let outcomes = if is_nameless {
                    &mut all.nameless
                } else {
                    &mut all.failed
                };
                outcomes
                    .extend(is_selected.then(|| ImageOutcome::failed(shown(entry), digest, why)));
                nameless.extend(is_nameless.then_some(digest));
            }
        }
    }
    all.repositories = repositories(source, &assigned, &mut all.failed).await?;
    if let [only] = all.repositories.as_mut_slice() {
        let refused = all
            .failed
            .iter()
            .map(|it| Root::untagged(it.digest.clone()));
        only.refused.extend(refused);
        for digest in nameless {
            add_referrer(source, only, digest).await?;
        }
    }
    Ok(all)
}

/// Reduces an index to its present platforms. Warns of each digest that changes, since deployments may name it.
async fn settle_digest(
    source: &LayoutSource<'_>,
    entry: &IndexEntry,
    (name, root): (&Name, &mut Root),
    observer: &mut dyn Observer,
) -> Result<(), ArchiveError> {
    let (image, digest) = (root.name_in(name), &entry.digest);
    if let Some(present) = source.present_platforms(name, digest).await? {
        observer.warning(&format!(
            "{image} has only some of its platforms in the layout, so its digest becomes {present}; to keep {digest}, export all platforms, or allow partial indexes with validation.manifests.indexes.platforms"
        ));
        root.digest = present;
    } else if source.layout.has_lost_digest(entry, root.tag.is_some()) {
        observer.warning(&format!(
            "{image} has a new digest, since the archive lacks the original manifest; to keep the digest, save the image with skopeo copy --all --preserve-digests"
        ));
    } else if source.lacks_attestation(name, digest).await? {
        observer.warning(&format!(
            "{image} lacks the attestation of a platform in the layout, so Docker 29 cannot pull that platform; export the image with its attestations"
        ));
    }
    Ok(())
}

async fn repositories(
    source: &LayoutSource<'_>,
    assigned: &[(Name, Root, bool)],
    failed: &mut Vec<ImageOutcome>,
) -> Result<Vec<Repository>, ArchiveError> {
    let mut images: HashMap<_, HashSet<_>> = HashMap::new();
    for (name, root, is_selected) in assigned {
        if *is_selected && root.tag.is_some() {
            let digests = images.entry((name, &root.tag)).or_default();
            digests.insert(&root.digest);
        }
    }
    let (mut repositories, mut known) = (BTreeMap::new(), HashSet::new());
    for entry @ (name, root, is_selected) in assigned {
        if !known.insert(entry) {
            continue;
        }
        let repository = repositories
            .entry(name)
            .or_insert_with(|| Repository::new(name.clone()));
        let rivals = images.get(&(name, &root.tag));
        if *is_selected && rivals.is_some_and(|it| it.len() > 1) {
            let why = "several images of the layout would get this name; select one with --repositories, or export them under different names";
            let shown = root.name_in(name);
            failed.push(ImageOutcome::failed(shown, &root.digest, why.into()));
            repository.refused.push(root.clone());
            continue;
        }
        repository.add(root.clone(), *is_selected);
        add_referrer(source, repository, &root.digest).await?;
    }
    Ok(repositories.into_values().collect())
}

async fn add_referrer(
    source: &LayoutSource<'_>,
    repository: &mut Repository,
    digest: &Digest,
) -> Result<(), ArchiveError> {
    if let Ok(Some(bytes)) = refusal(source.manifest(&repository.name, digest).await)? {
        repository.add_referrer(digest, References::of(&bytes).subjects);
    }
    Ok(())
}

/// Leaves out nameless entries of unknown types, as the specification requires.
fn entry_names(
    entries: &[IndexEntry],
    needs_repository: bool,
) -> Vec<(&IndexEntry, Result<EntryName, String>)> {
    let mut named = Vec::new();
    for entry in entries {
        let name = entry
            .annotations
            .as_ref()
            .map(|it| EntryName::of(it, needs_repository));
        let name = name.transpose().map(Option::unwrap_or_default);
        if may_be_manifest(&entry.media_type) || name.as_ref().is_ok_and(|it| it.tag.is_some()) {
            named.push((entry, name));
        }
    }
    // `cosign save` writes one image, and tells its signatures by their kind.
    let mut signed = named
        .iter()
        .filter(|it| matches!(cosign_kind(it.0), Some("image" | "imageIndex")));
    let Some((signed, Ok(name))) = signed.next().filter(|_| signed.next().is_none()) else {
        return named;
    };
    let (signed, repository) = (Tag::of_referrers(&signed.digest), name.repository.clone());
    for (entry, name) in &mut named {
        let ending = match cosign_kind(entry) {
            Some("sigs") => "sig",
            Some("atts") => "att",
            _ => continue,
        };
        let (repository, tag) = (
            repository.clone(),
            format!("{signed}.{ending}").parse().ok(),
        );
        *name = Ok(EntryName { repository, tag });
    }
    named
}

fn cosign_kind(entry: &IndexEntry) -> Option<&str> {
    entry
        .annotations
        .as_ref()?
        .kind
        .as_ref()?
        .strip_prefix(COSIGN_KIND)
}

fn shown(entry: &IndexEntry) -> String {
    let names = entry.annotations.as_ref();
    match names.and_then(|it| it.image.as_ref().or(it.reference.as_ref())) {
        Some(name) => name.escape_debug().take(2 * Name::MAX_LEN).collect(),
        None => entry.digest.to_string(),
    }
}
