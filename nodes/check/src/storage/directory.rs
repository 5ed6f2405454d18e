//! The checks of a storage directory.
//!
//! Opening the root for writing would leave directories of the check's user, which the server may not be able to use. So
//! the driver gets a root of its own, with a random name, in Roadstead's directory.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use roadstead_config::Config;
use roadstead_server::wiring::metadata::is_cluster;
use roadstead_storage_driver::{
    Driver, FencedPut, FencingToken, FilesystemDriver, PublishAttempt, Put, StoreError, StorePath,
    layout, possible_homes, unwritable_directories,
};
use roadstead_util::permission_remedy;
use tokio::task::spawn_blocking;

use super::READ_ONLY;
use super::survey::{MOST_ENTRIES, Survey, missing_disk, survey};
use super::trial::CONTENT;
use crate::directories::{MOUNT, allow_writing, is_refused, writable};
use crate::finding::{Checked, Finding, Outcome, failed, skipped, warning};
use crate::{DISK_HANGS, on_disk, within};

const LIST: &str = "storage: list";
const PERMISSIONS: &str = "storage: permissions";
const WRITE: &str = "storage: write";
const RENAME: &str = "storage: rename";
const DELETE: &str = "storage: delete";

/// The entries of Roadstead's directory that a server writes to.
const OWN: [&str; 5] = ["tmp", "uploads", "epochs", "sessions.redb", "events.redb"];

pub(super) async fn check(root: &Path, config: &Config, limit: Duration) -> Vec<Finding> {
    let is_read_only = config.storage.read_only;
    let path = root.to_owned();
    let listing = move || vec![Finding::of(LIST, listed(&path, is_read_only))];
    let mut findings = on_disk(LIST, limit, listing).await;
    if findings.iter().any(|it| it.outcome != Outcome::Passed) {
        return findings;
    }
    if is_read_only {
        findings.push(Finding::of(WRITE, skipped(READ_ONLY)));
        return findings;
    }
    let path = root.to_owned();
    let looking = move || {
        let mut found = vec![Finding::of(PERMISSIONS, permissions(&path))];
        found.extend(records(&path));
        found
    };
    findings.extend(on_disk(PERMISSIONS, limit, looking).await);
    let path = root.to_owned();
    let creating = async { spawn_blocking(move || Scratch::create(&path)).await? };
    let scratch = match within(limit, creating).await {
        Ok(scratch) => scratch,
        Err(error) => {
            findings.push(Finding::failed(WRITE, error, allow_writing(root)));
            return findings;
        }
    };
    findings.extend(Box::pin(operations(scratch.path.clone(), limit)).await);
    if is_cluster(config) {
        let path = scratch.path.clone();
        findings
            .extend(on_disk(RENAME, limit, move || Vec::from_iter(unsafe_renames(&path))).await);
    }
    findings.extend(on_disk(DELETE, limit, move || vec![scratch.remove()]).await);
    findings
}

fn listed(root: &Path, is_read_only: bool) -> Checked {
    if let Some(link) = missing_disk(root) {
        return failed(link, MOUNT);
    }
    let shown = root.display();
    if !is_read_only && root.try_exists().is_ok_and(|exists| !exists) {
        let remedy = "if it should have images, correct rootdirectory or mount the disk";
        return warning(writable(root)?, remedy);
    }
    let layout = [layout::blobs(), layout::repositories()].map(|path| root.join(path.relative()));
    let absent = |error: &io::Error| error.kind() == ErrorKind::NotFound;
    let unreadable = |path: &Path| Some((path.to_owned(), std::fs::read_dir(path).err()?));
    let mut below = layout.iter().filter_map(|path| unreadable(path));
    match unreadable(root).or_else(|| below.find(|(_, error)| !absent(error))) {
        None => Ok(format!("the directory {shown}")),
        Some((path, error)) => failed(
            format!("{} cannot be read: {error}", path.display()),
            permission_remedy(&path, error.kind())
                .unwrap_or_else(|| "correct storage.filesystem.rootdirectory".to_owned()),
        ),
    }
}

fn permissions(root: &Path) -> Checked {
    let home = home_of_start(root);
    let own = OWN.into_iter().map(|name| home.join(name));
    let of_images = unwritable_directories(root)
        .into_iter()
        .map(|it| root.join(it));
    let refused: Vec<String> = of_images
        .chain(own.filter(|it| is_refused(it)))
        .map(|it| it.display().to_string())
        .collect();
    if !refused.is_empty() {
        let detail = format!("pushes will fail: {} cannot be written", refused.join(", "));
        return failed(detail, allow_writing(root));
    }
    let all_writable = "the directories of blobs, repositories and uploads are writable; those of single digests were not tried";
    match survey(root) {
        Survey::Writable => Ok(all_writable.to_owned()),
        Survey::Incomplete => Ok(format!(
            "the directories of blobs and uploads, and the first {MOST_ENTRIES} entries below repositories, are writable; the others were not tried"
        )),
        Survey::Refused(first) => failed(
            format!("some pushes will fail: {first}; further directories were not tried"),
            allow_writing(root),
        ),
        Survey::Dangling(link) => failed(format!("some pushes will fail: {link}"), MOUNT),
    }
}

/// The directory in which a start would stage uploads: the first that it can write to, or create.
fn home_of_start(root: &Path) -> PathBuf {
    let is_usable = |home: &PathBuf| {
        let nearest = home.ancestors().take(2).find(|it| it.is_dir());
        nearest.is_some_and(|it| !is_refused(it))
    };
    let found = possible_homes(root).into_iter().find(is_usable);
    found.unwrap_or_else(|| roadstead_storage_driver::home(root))
}

/// Tokens and the records of mirrors lie in `roadstead`, even where uploads are staged in another directory.
fn records(root: &Path) -> Option<Finding> {
    const NAME: &str = "storage: records";
    const EFFECT: &str = "pushes do not need it, but commands that keep records there fail, such as `token create` and `mirror list`";
    let usual = root.join("roadstead");
    if !usual.is_dir() && is_refused(root) {
        let detail = format!("{} cannot be created: {EFFECT}", usual.display());
        let found = Finding::warning(NAME, detail, allow_writing(&usual));
        return (home_of_start(root) != usual).then_some(found);
    }
    let entries = std::fs::read_dir(&usual).into_iter().flatten().flatten();
    let below = entries
        .take(MOST_ENTRIES)
        .filter(|it| !OWN.iter().any(|own| it.file_name() == *own))
        .filter(|it| it.file_name() != "lost+found")
        .map(|it| it.path());
    let mut all = std::iter::once(usual).chain(below);
    let refused = all.find(|it| it.is_dir() && is_refused(it))?;
    // Without another directory for uploads, the check of writes fails.
    if refused == home_of_start(root) {
        return None;
    }
    let detail = format!("{} cannot be written: {EFFECT}", refused.display());
    Some(Finding::failed(NAME, detail, allow_writing(&refused)))
}

/// The directory of one check.
struct Scratch {
    path: PathBuf,
    /// Roadstead's directory, if the check has created it.
    home: Option<PathBuf>,
}

impl Scratch {
    fn create(root: &Path) -> io::Result<Self> {
        let mut first = None;
        for home in possible_homes(root) {
            let path = home.join(format!("check-{}", crate::random_name()));
            let made = match std::fs::create_dir(&home) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
                made => made.map(|()| true),
            };
            match made.and_then(|is_new| std::fs::create_dir(&path).map(|()| is_new)) {
                Ok(is_new) => {
                    let home = is_new.then_some(home);
                    return Ok(Self { path, home });
                }
                Err(error) => {
                    first.get_or_insert_with(|| {
                        format!("{} cannot be written: {error}", home.display())
                    });
                }
            }
        }
        Err(io::Error::other(first.unwrap_or_default()))
    }

    fn remove(self) -> Finding {
        let removed = std::fs::remove_dir_all(&self.path);
        if let Some(home) = self.home {
            let _in_use_meanwhile = std::fs::remove_dir(home);
        }
        match removed {
            Ok(()) => Finding::passed(DELETE, "removes staged uploads, deleted images and garbage"),
            Err(error) => Finding::failed(
                DELETE,
                format!("{} cannot be removed: {error}", self.path.display()),
                "let the server's user delete files, and remove this directory",
            ),
        }
    }
}

async fn operations(root: PathBuf, limit: Duration) -> Vec<Finding> {
    let path = root.clone();
    let opening = async {
        spawn_blocking(move || FilesystemDriver::open(&path))
            .await?
            .map_err(io::Error::other)
    };
    let driver = match within(limit, opening).await {
        Ok(driver) => driver,
        Err(error) => return vec![Finding::failed(WRITE, error, allow_writing(&root))],
    };
    let finding = |name: &str, purpose: &str, ended: Result<(), String>| match ended {
        Ok(()) => Finding::passed(name, purpose),
        Err(error) if error == crate::no_answer(limit) => Finding::failed(name, error, DISK_HANGS),
        Err(error) => Finding::failed(
            name,
            error,
            "make room on the disk; the file system must support fsync, renames and hard links",
        ),
    };
    let written = within(limit, write(&driver)).await;
    let linked = within(limit, link(&driver)).await;
    let uploaded = within(limit, upload(&driver)).await;
    vec![
        finding(WRITE, "stores and reads manifests", written),
        finding(
            "storage: conditional write",
            "stores tags and links",
            linked,
        ),
        finding(
            "storage: upload",
            "appends to a layer, and moves it into place",
            uploaded,
        ),
    ]
}

fn unsafe_renames(root: &Path) -> Option<Finding> {
    let driver = FilesystemDriver::open(root).ok()?;
    let refusal = driver.check_atomic_renames().err()?;
    Some(Finding::failed(
        RENAME,
        refusal,
        "use another file system; a node would not start on this one",
    ))
}

async fn holds(driver: &dyn Driver, path: &StorePath, expected: &[u8]) -> Result<(), StoreError> {
    if driver.get(path, expected.len()).await? == expected {
        return Ok(());
    }
    Err(StoreError::other(
        path.to_string(),
        "has other bytes than were written",
    ))
}

async fn write(driver: &dyn Driver) -> Result<(), StoreError> {
    let path = layout::blobs().join("written")?;
    driver.put_one(&path, CONTENT.into()).await?;
    holds(driver, &path, CONTENT).await
}

async fn link(driver: &dyn Driver) -> Result<(), StoreError> {
    let path = layout::repositories().join("link")?;
    let put = |content: &'static [u8]| Put {
        path: path.clone(),
        content: content.into(),
    };
    let token = FencingToken {
        epoch: 1,
        is_held: &|| true,
    };
    driver.begin_epoch(token.epoch).await?;
    driver
        .put_fenced(token, vec![FencedPut::from(put(CONTENT))])
        .await?;
    driver.put_new(put(b"late")).await?;
    holds(driver, &path, CONTENT).await
}

async fn upload(driver: &dyn Driver) -> Result<(), StoreError> {
    let path = layout::blobs().join("uploaded")?;
    let staged = driver.stage_whole("check", vec![CONTENT.into(); 2]).await?;
    driver
        .publish(&[staged], &path, PublishAttempt::First)
        .await?;
    holds(driver, &path, &CONTENT.repeat(2)).await
}
