//! Refuses a new backup that must not replace the last one.
//!
//! The scripts of the manual make the copy in `DIRECTORY.new`, verify it, and then rename it to `DIRECTORY`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use roadstead_content::Journal;
use roadstead_repository::MirrorScope;
use roadstead_server::storage::identity;
use roadstead_storage_driver::{Driver, FilesystemDriver};
use roadstead_util::counted;

/// The lost tags that the error names at most.
const NAMED: usize = 10;

/// Fails if the copy in `directory` is about to replace one of another storage, or would lose its tags.
pub(super) async fn protect(
    directory: &Path,
    new: &dyn Driver,
    mirrors: &MirrorScope,
) -> Result<()> {
    let Some(path) = replaced_by(directory)? else {
        return Ok(());
    };

    let shown = path.display();
    let objection = objection(&path, new, mirrors).await;
    if let Some(objection) = objection
        .with_context(|| format!("could not compare the copy with the last backup, {shown}"))?
    {
        bail!(
            "the copy must not replace the backup {shown}: {objection}. Check that the registry's disks are mounted, and the path \
             from which the copy was made. If the copy is right, move {shown} to another name, and make the backup again"
        );
    }
    Ok(())
}

fn replaced_by(directory: &Path) -> Result<Option<PathBuf>> {
    let directory = std::path::absolute(directory)?;
    let last = directory.with_extension("");
    let is_new = directory
        .extension()
        .is_some_and(|extension| extension == "new");
    Ok((is_new && last.try_exists()?).then_some(last))
}

async fn objection(last: &Path, new: &dyn Driver, mirrors: &MirrorScope) -> Result<Option<String>> {
    let last = FilesystemDriver::open_read_only(last)?;

    // Earlier releases gave the storage of a single registry no id. Then only the tags tell.
    if let Some(id) = identity::read(&last).await?
        && identity::read(new).await?.as_ref() != Some(&id)
    {
        return Ok(Some(format!(
            "it is of another storage, since its file roadstead/store lacks the id {id}"
        )));
    }

    let lost = Journal::tags_lost_between(&last, new, mirrors).await?;
    if lost.is_empty() {
        return Ok(None);
    }

    let more = if lost.len() > NAMED { ", …" } else { "" };
    Ok(Some(format!(
        "it lacks {} whose removal its history does not explain ({}{more})",
        counted(lost.len(), "tag", "tags"),
        lost[..lost.len().min(NAMED)].join(", "),
    )))
}
