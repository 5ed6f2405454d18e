//! The repository and the tag that each entry of a layout gets.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::str::FromStr;

use roadstead_oci::{Digest, Name, References, Tag};

use crate::error::{ArchiveError, refusal};
use crate::image::{ManifestSource as _, Repository, Root, may_be_manifest};
use crate::layout::LayoutSource;
use crate::layout::index::{EntryNames, IndexEntry};
use crate::report::ImageOutcome;
use crate::selection::Selection;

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
            let (name, digest) = text
                .split_once('@')
                .map_or((text, None), |(name, it)| (name, Some(it)));
            let (name, own_tag) = split_tag(name);
            repository = repository.or_else(|| Some(without_host(name)));
            tag = own_tag.or(tag);
            has_name_alone |= digest.is_none();
        }
        let tag = tag.or_else(|| has_name_alone.then_some("latest"));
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

/// A colon before the last slash belongs to a port.
fn split_tag(text: &str) -> (&str, Option<&str>) {
    match text.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
        _ => (text, None),
    }
}

/// As for docker, the first component is a host if it has a period or a port, or is `localhost`.
fn without_host(name: &str) -> &str {
    match name.split_once('/') {
        Some((host, rest)) if host.contains(['.', ':']) || host == "localhost" => rest,
        _ => name,
    }
}

/// The repositories of the registry that get images, and the selected entries that cannot be given a name.
pub(super) async fn assign(
    source: &LayoutSource<'_>,
    selection: &Selection,
    renaming: &Renaming,
) -> Result<(Vec<Repository>, Vec<ImageOutcome>), ArchiveError> {
    let (mut assigned, mut failed, mut nameless) = (Vec::new(), Vec::new(), Vec::new());
    for (entry, name) in entry_names(&source.layout.entries, renaming.to.is_none()) {
        let own = name.as_ref().ok();
        let (repository, tag) =
            own.map_or((None, None), |it| (it.repository.as_ref(), it.tag.as_ref()));
        let is_selected = selection.select(repository, tag);
        match name.and_then(|it| Ok((renaming.apply(it.repository.as_ref())?, it.tag))) {
            Ok((name, tag)) => {
                let digest = entry.digest.clone();
                assigned.push((name, Root { tag, digest }, is_selected));
            }
            Err(why) if is_selected => {
                failed.push(ImageOutcome::failed(shown(entry), &entry.digest, why));
                nameless.push(Root::untagged(entry.digest.clone()));
            }
            Err(_unselected) => {}
        }
    }
    let mut images: HashMap<_, HashSet<_>> = HashMap::new();
    for (name, root, is_selected) in &assigned {
        if *is_selected && root.tag.is_some() {
            let digests = images.entry((name, &root.tag)).or_default();
            digests.insert(&root.digest);
        }
    }
    let (mut repositories, mut known) = (BTreeMap::new(), HashSet::new());
    for entry @ (name, root, is_selected) in &assigned {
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
        if let Ok(Some(bytes)) = refusal(source.manifest(name, &root.digest).await)? {
            repository.add_referrer(&root.digest, References::of(&bytes).subjects);
        }
    }
    let mut repositories: Vec<_> = repositories.into_values().collect();
    if let [only] = repositories.as_mut_slice() {
        only.refused.append(&mut nameless);
    }
    Ok((repositories, failed))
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
    let repositories = named
        .iter()
        .filter_map(|(_, it)| it.as_ref().ok()?.repository.clone());
    let repositories: HashSet<Name> = repositories.collect();
    let only_repository = repositories
        .iter()
        .next()
        .filter(|_| repositories.len() == 1);
    // `cosign save` writes one image, and tells its signatures by their kind.
    let mut signed = entries
        .iter()
        .filter(|it| matches!(cosign_kind(it), Some("image" | "imageIndex")));
    let signed = signed.next().filter(|_| signed.next().is_none());
    for (entry, name) in &mut named {
        let Ok(name) = name else { continue };
        let ending = match cosign_kind(entry) {
            Some("sigs") => Some("sig"),
            Some("atts") => Some("att"),
            _ => None,
        };
        // Tools name only the image, and not its platforms and referrers.
        if name.tag.is_none() && name.repository.is_none() {
            name.repository = only_repository.cloned();
        }
        if let (Some(ending), Some(signed)) = (ending, signed) {
            name.tag = format!("{}.{ending}", Tag::of_referrers(&signed.digest))
                .parse()
                .ok();
        }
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
