//! `roadstead find`: the images that contain a digest, or all images of some repositories.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use roadstead_config::Config;
use roadstead_images::{
    Findings, FoundImage, ImageFinder, ManifestReader, RepositoryFilter, RepositoryNames,
    SoughtDigest, short_digest,
};
use roadstead_oci::{Name, NamePatterns, covers, is_name_pattern};
use roadstead_server::{Caller, Right, storage};
use roadstead_storage_driver::{Driver, Intercepted, ListedTree, layout};
use roadstead_util::counted;
use serde_json::{Value, json};

use crate::command_line::options::UsageError;
use crate::log::warn;
use crate::output::{self, Output, rfc3339};
use crate::restore::{self, GivenDigest};
use crate::table::{Table, or};
use crate::{admin, caller, configuration, process, progress};

#[derive(Debug, Args)]
pub(crate) struct FindArguments {
    /// The digest of a layer, a configuration, a platform or an index, or its first 12 digits; and repositories or patterns, such
    /// as `team/**`. Without a digest, all their images are listed. Without repositories, all are searched.
    #[arg(value_name = "DIGEST|REPOSITORY", required = true, value_parser = term)]
    terms: Vec<Term>,
}

/// One argument. `team/app@sha256:…` has both parts.
#[derive(Debug, Clone)]
struct Term {
    repositories: Option<String>,
    digest: Option<GivenDigest>,
}

fn term(text: &str) -> Result<Term> {
    let text = text.trim().to_ascii_lowercase();
    let is_pattern =
        |text: &str| is_name_pattern(text) && text.replace('*', "a").parse::<Name>().is_ok();

    let (repositories, digest) = match text.split_once('@') {
        // A pod names its image with a host, which may or may not be a part of the name here. So all are searched for it.
        Some((name, digest)) => {
            let is_plain =
                is_pattern(name) && !name.contains('.') && !name.starts_with("localhost/");
            (is_plain.then_some(name), Some(restore::digest(digest)?))
        }
        None if text.starts_with("sha256:") => (None, Some(restore::digest(&text)?)),
        None => match restore::digest(&text) {
            Ok(digest) => (None, Some(digest)),
            Err(_no_digest) if is_pattern(&text) => (Some(text.as_str()), None),
            Err(_no_digest) => bail!(
                "write a digest, or a repository or pattern such as 'team/**', without a host or a tag"
            ),
        },
    };
    Ok(Term {
        repositories: repositories.map(str::to_owned),
        digest,
    })
}

/// The repositories to search.
struct Searched {
    /// Empty for all.
    patterns: NamePatterns,
    caller: Option<Arc<Caller>>,
}

impl Searched {
    fn allows(&self, right: Right<'_>) -> bool {
        let caller = self.caller.as_ref();
        caller.is_none_or(|caller| caller.check(right).is_ok())
    }

    /// The digest of an image without a tag is enough to pull it, so only some clients learn it.
    fn shows(&self, image: &FoundImage, sought: Option<&SoughtDigest>) -> bool {
        !image.tags.is_empty()
            || sought.is_some_and(|sought| sought.0 == image.digest.as_str())
            || self.allows(Right::SeeActors(&image.repository))
    }
}

impl RepositoryFilter for Searched {
    fn has(&self, name: &Name) -> bool {
        (self.patterns.is_empty() || self.patterns.has(name)) && self.allows(Right::Pull(name))
    }

    fn may_have(&self, beginning: &str) -> bool {
        self.patterns.is_empty() || self.patterns.may_have(beginning)
    }

    fn has_unreadable(&self) -> bool {
        true
    }
}

pub(crate) fn run(
    arguments: &FindArguments,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    let terms = arguments.terms.iter();
    let mut digests = terms.clone().filter_map(|term| term.digest.as_ref());
    let sought = digests.next().map(|digest| match digest {
        GivenDigest::Whole(digest) => SoughtDigest(digest.to_string()),
        GivenDigest::Short(digits) => SoughtDigest(format!("sha256:{digits}")),
    });
    if digests.next().is_some() {
        bail!(UsageError("name one digest at a time".to_owned()));
    }

    let searched = Searched {
        patterns: terms.filter_map(|term| term.repositories.clone()).collect(),
        caller: caller::get(),
    };
    let config = configuration::load_for_command(path)?;
    admin::check_storage(&config)?;

    let _progress = progress::start("listing the repositories");
    let searching = search(&config, &searched, sought.as_ref());
    let (findings, repositories) = process::block_on(searching)?;

    let document = json!({
        "images": findings.images.iter().map(object).collect::<Value>(),
        "searched": repositories,
        "complete": findings.gaps.is_empty(),
        "gaps": findings.gaps,
    });
    if output.is_json || !findings.images.is_empty() {
        output.report(table(&findings.images, sought.is_some()), &document)?;
    }

    for gap in &findings.gaps {
        warn(gap);
    }
    if !output.is_json {
        output::note(summary(&findings, repositories));
    }
    Ok(ExitCode::from(u8::from(!findings.gaps.is_empty())))
}

/// Also returns the number of searched repositories.
async fn search(
    config: &Config,
    searched: &Searched,
    sought: Option<&SoughtDigest>,
) -> Result<(Findings, usize)> {
    let store = storage::open_to_read(config).await?;
    let mut store: Arc<dyn Driver> = progress::metered(store.context(storage::NO_DRIVER)?);

    // One listing of a bucket replaces several for each repository.
    if searched.patterns.is_empty() {
        let tree = ListedTree::read(&*store, &layout::repositories()).await?;
        store = Arc::new(Intercepted::with(store, tree));
    }

    let manifests = ManifestReader::uncached(Arc::clone(&store));
    let (finder, gap) = ImageFinder::new(Arc::clone(&store), manifests, sought.cloned()).await;
    let mut all = Findings::default();
    all.gaps.extend(gap);

    let mut repositories = 0;
    let mut unmatched = searched.patterns.as_slice().to_vec();
    unmatched.retain(|pattern| pattern != "**");
    let mut names = RepositoryNames::new(None, "");
    while let Some(batch) = names.next_batch(&*store, searched).await? {
        progress::update(|| format!("searching, after {repositories} repositories"));
        let mut found = Box::pin(finder.search(&batch)).await;
        found.images.retain(|image| searched.shows(image, sought));

        all.images.append(&mut found.images);
        all.gaps.append(&mut found.gaps);
        repositories += batch.len();
        unmatched.retain(|pattern| !batch.iter().any(|name| covers(pattern, name.as_str())));
    }

    // A slip in a name must not look like an all-clear.
    all.gaps.extend(unmatched.iter().map(|pattern| {
        format!("No repository matches {pattern}; write names without a host, and at least 12 digits of a digest")
    }));
    Ok((all, repositories))
}

fn summary(findings: &Findings, repositories: usize) -> String {
    let images = counted(findings.images.len(), "image", "images");
    let repositories = counted(repositories, "repository", "repositories");
    let limit = if caller::has(Right::Oversee) {
        ""
    } else {
        ", among those that you may see"
    };
    let verdict = if findings.gaps.is_empty() {
        ""
    } else {
        " The search is not complete."
    };
    format!("Found {images} in {repositories} searched{limit}.{verdict}")
}

fn table(images: &[FoundImage], has_digest: bool) -> String {
    let list = |items: Vec<String>| or((!items.is_empty()).then(|| items.join(",")), "-");
    let role = |image: &FoundImage| image.found.as_ref().map(|(role, _digest)| *role);

    let mut table = Table::of(images)
        .left("REPOSITORY", |image| &image.repository)
        .left("IMAGE", |image| short_digest(&image.digest));
    if has_digest {
        table = table.left("FOUND AS", |image| or(role(image), "-"));
    }
    table
        .left("LAST PULL", |image| {
            or(image.last_pull.and_then(rfc3339), "-")
        })
        .left("PLATFORMS", |image| {
            list(image.platforms.iter().cloned().collect())
        })
        .left("TAGS", |image| {
            list(image.tags.iter().map(ToString::to_string).collect())
        })
        .text()
}

fn object(image: &FoundImage) -> Value {
    let found = image.found.as_ref();
    json!({
        "repository": image.repository,
        "digest": image.digest,
        "tags": image.tags,
        "platforms": image.platforms,
        "last_pull": image.last_pull.and_then(rfc3339),
        "found": found.map(|(_role, digest)| digest),
        "found_as": found.map(|(role, _digest)| role),
    })
}
