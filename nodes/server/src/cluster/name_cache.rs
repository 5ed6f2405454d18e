//! Finds out whether the mount of a shared directory caches names. Its node then misses what other nodes have just written.

use std::fs::{File, read_dir, read_to_string, remove_file};
use std::path::Path;
use std::time::Duration;

use roadstead_config::DriverKind;
use roadstead_content::Backend;
use roadstead_storage_driver::layout::own;
use uuid::Uuid;

use super::storage_proof::{ASKS, SEEN};

pub const EFFECT: &str = "the mount caches names, so it misses files that other nodes have just written, and pushes and pulls fail";
pub const REMEDY: &str = "mount NFS with the option noac, and other file systems without their cache of names and attributes";

/// Running nodes look for questions four times a second.
const POLLS: usize = 40;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// With any of these, the client of NFS asks the server for each name. The second is how `actimeo=0` is shown.
const UNCACHED: [&str; 3] = ["noac", "acdirmax=0", "lookupcache=none"];

/// Goes by the options of NFS, and if `may_ask`, by a file that a running node writes. Blocks.
pub fn caches_names(root: &Path, may_ask: bool) -> bool {
    let mounts = read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let is_cached_nfs = root
        .canonicalize()
        .is_ok_and(|it| is_cached_nfs(&mounts, &it));
    is_cached_nfs || (may_ask && hides_answer(&root.join(own::JOINS.relative())))
}

/// The node serves all the same.
pub(super) async fn report(backend: &Backend, may_ask: bool) {
    let DriverKind::Filesystem { root, .. } = &backend.config.storage.driver else {
        return;
    };
    let (path, host) = (root.clone(), crate::host_name());
    let trial = tokio::task::spawn_blocking(move || caches_names(&path, may_ask));
    if trial.await.unwrap_or(false) {
        let sentence = format!(
            "The storage {} on {host}: {EFFECT}; {REMEDY}",
            root.display()
        );
        tracing::error!("{sentence}");
        backend.health().problems.set("cached names", 1, sentence);
    }
}

fn is_cached_nfs(mounts: &str, root: &Path) -> bool {
    let above = mounts.lines().filter_map(|line| {
        let point = line.split(' ').nth(4)?.replace("\\040", " ");
        let (_, file_system) = line.split_once(" - ")?;
        root.starts_with(&point)
            .then_some((point.len(), file_system))
    });
    above
        .max_by_key(|(depth, _)| *depth)
        .is_some_and(|(_, file_system)| {
            let mut words = file_system.split([' ', ',']);
            matches!(words.next(), Some("nfs" | "nfs4")) && !words.any(|it| UNCACHED.contains(&it))
        })
}

/// Asks as a joining node does, and looks for the answer before it is there. A listing may renew the cache, so the sign
/// of the answer is that the question is gone.
fn hides_answer(directory: &Path) -> bool {
    let id = Uuid::new_v4().simple();
    let [question, answer] = [ASKS, SEEN].map(|kind| directory.join(format!("{id}.{kind}")));
    // Also before the question: the answer may come sooner than the next look.
    let _absent = answer.try_exists();
    if File::create(&question).is_err() {
        return false;
    }
    let _missed = answer.try_exists();
    for _poll in (0..POLLS).take_while(|_| File::open(&question).is_ok()) {
        std::thread::park_timeout(POLL_INTERVAL);
    }
    let is_hidden = File::open(&question).is_err()
        && matches!(answer.try_exists(), Ok(false))
        && read_dir(directory).is_ok_and(|all| all.flatten().any(|it| it.path() == answer));
    let _or_by_the_next_node = [question, answer].map(remove_file);
    is_hidden
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_of_the_nearest_mount_count() {
        let mounts = "\
1 0 8:1 / / rw shared:1 - ext4 /dev/sda1 rw
2 1 0:50 / /mnt/my\\040images rw - nfs4 host:/a rw,vers=4.2,hard,lookupcache=pos
3 2 0:51 / /mnt/my\\040images/a rw shared:2 - nfs host:/b rw,sync,acdirmin=0,acdirmax=0,hard,noac
4 1 0:52 / /srv rw - autofs systemd-1 rw
5 4 0:53 / /srv rw - nfs host:/c rw,vers=3,noacl";
        let roots = ["/mnt/my images/b", "/mnt/my images/a/b", "/srv", "/srv2"];
        let cached = roots.map(|root| is_cached_nfs(mounts, Path::new(root)));
        assert_eq!(cached, [true, false, true, false]);
    }
}
