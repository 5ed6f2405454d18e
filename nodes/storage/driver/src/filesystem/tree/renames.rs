//! File systems on which a rename does not replace a file in one step.
//!
//! An SMB server refuses to replace a file that any client has open, as each pull has the link of its tag. Linux then unlinks
//! the file and tries again, which fails too while it is open. The caller gets an error, and the former file is gone.

use std::io;
use std::time::Duration;

use rustix::fs::{fstatfs, renameat};
use rustix::io::Errno;

use super::volumes::Staging;
use super::{OpenRootError, Tree, relative};
use crate::layout;

/// `CIFS_SUPER_MAGIC` and `SMB2_SUPER_MAGIC` of statfs(2).
const SMB: [u64; 2] = [0xFF53_4D42, 0xFE53_4D42];

/// Together longer than the five seconds for which Linux may keep a closed file open at the server.
const ATTEMPTS_ON_SMB: usize = 400;
const PAUSE: Duration = Duration::from_millis(20);

impl Tree {
    /// Fails if a failed write could remove the file that it was to replace. A full disk proves nothing, and passes.
    pub(in super::super) fn check_atomic_renames(&self) -> Result<(), OpenRootError> {
        let staging = self
            .volume_of(relative(&layout::repositories()))
            .at(Staging::Temporary);
        let cause = if self.is_on_smb(&staging) {
            io::Error::other("it is an SMB share")
        } else if let Some(errno) = self.refusal_to_replace(&staging) {
            errno.into()
        } else {
            return Ok(());
        };

        Err(OpenRootError {
            root: self.path.clone(),
            reason: "a cluster would lose tags here, so use NFS, a bucket, or a single registry. The file system cannot replace an open file in one step",
            cause,
            remedy: None,
        })
    }

    fn refusal_to_replace(&self, directory: &str) -> Option<Errno> {
        let (target, open_file) = self.create_in(directory).ok()?;
        let source = self.write_in(directory, &[]).ok();
        let renamed = source
            .as_ref()
            .map(|source| renameat(&self.root, source, &self.root, &target));

        drop(open_file);
        for name in source.iter().chain([&target]) {
            let _renamed_or_swept_later = self.unlink(name);
        }
        renamed?
            .err()
            .filter(|errno| !matches!(*errno, Errno::NOSPC | Errno::DQUOT))
    }

    /// Renames a file. On SMB, it repeats a refused rename until the readers have closed the former file.
    #[expect(
        clippy::disallowed_methods,
        reason = "on a thread that may wait for the disk"
    )]
    pub(super) fn rename_over_readers(&self, from: &str, to: &str) -> Result<(), Errno> {
        let rename = || renameat(&self.root, from, &self.root, to);
        for _attempt in 1..ATTEMPTS_ON_SMB {
            match rename() {
                Err(Errno::ACCESS | Errno::BUSY | Errno::EXIST)
                    if self.is_on_smb(super::parent(from)) =>
                {
                    std::thread::sleep(PAUSE);
                }
                renamed => return renamed,
            }
        }
        rename()
    }

    fn is_on_smb(&self, directory: &str) -> bool {
        let found = self.open_directory(directory).and_then(fstatfs);
        found.is_ok_and(|stat| u64::try_from(stat.f_type).is_ok_and(|kind| SMB.contains(&kind)))
    }
}
