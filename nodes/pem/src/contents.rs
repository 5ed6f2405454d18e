//! The contents of a file, and the certificates and keys in it.

use std::fs::{File, Metadata};
use std::io::Read as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use roadstead_util::with_permission_remedy;
use rustix::fs::OFlags;
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::sections::{certificates, private_key};
use crate::{FileError, FileFault, text};

/// Bytes of a certificate file at most: a chain takes a few kilobytes, a bundle with all public authorities a quarter of a
/// megabyte.
pub const LARGEST: u64 = 4 << 20;

/// The contents and the path of a file. `Debug` prints only the path.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Contents({path:?})")]
pub struct Contents {
    path: PathBuf,
    bytes: Vec<u8>,
}

impl Contents {
    /// Reads a file of at most [`LARGEST`] bytes. Blocks.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        Self::read_within(path, LARGEST).map(|(contents, _)| contents)
    }

    /// Reads a file of at most `largest` bytes, with its metadata from before the read. Blocks.
    pub fn read_within(path: &Path, largest: u64) -> Result<(Self, Metadata), FileError> {
        match read(path, largest) {
            Ok((bytes, metadata)) => Ok((Self::of(path, bytes), metadata)),
            Err(fault) => Err(FileError {
                path: path.to_owned(),
                fault,
            }),
        }
    }

    /// Contents from another source. `name` appears in errors.
    pub fn of(name: impl Into<PathBuf>, bytes: Vec<u8>) -> Self {
        Self {
            path: name.into(),
            bytes,
        }
    }

    /// The path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The unchanged contents.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The contents as text, from UTF-8, or from UTF-16 with a byte-order mark.
    pub fn text(&self) -> Result<String, FileError> {
        text(&self.bytes).map_err(|fault| self.error(fault))
    }

    /// All certificates in the order of the file, at least one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, FileError> {
        certificates(&self.bytes).map_err(|fault| self.error(fault))
    }

    /// The first private key.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, FileError> {
        private_key(&self.bytes).map_err(|fault| self.error(fault))
    }

    /// Adds the file's CA certificates to `roots`, and returns all certificates. As in Go, some may be unusable, but not all.
    pub fn add_authorities(
        &self,
        roots: &mut RootCertStore,
    ) -> Result<Vec<CertificateDer<'static>>, FileError> {
        let certificates = self.certificates()?;
        let (usable, unusable) = roots.add_parsable_certificates(certificates.iter().cloned());
        if usable == 0 {
            return Err(self.error(FileFault::NoAuthority));
        }
        if unusable > 0 {
            let file = self.path.display();
            tracing::warn!(%file, unusable, "ignoring unusable CA certificates");
        }
        Ok(certificates)
    }

    pub(crate) fn error(&self, fault: FileFault) -> FileError {
        FileError {
            path: self.path.clone(),
            fault,
        }
    }
}

/// The CA certificates of a file. Blocks.
pub fn authorities(path: &Path) -> Result<RootCertStore, FileError> {
    let mut roots = RootCertStore::empty();
    Contents::read(path)?.add_authorities(&mut roots)?;
    Ok(roots)
}

fn read(path: &Path, largest: u64) -> Result<(Vec<u8>, Metadata), FileFault> {
    // Without this flag, opening a pipe waits for a writer.
    let flags = OFlags::NONBLOCK.bits().cast_signed();
    let opened = File::options().read(true).custom_flags(flags).open(path);
    let file =
        opened.map_err(|error| FileFault::Unreadable(with_permission_remedy(path, error)))?;
    let metadata = file.metadata().map_err(FileFault::Unreadable)?;
    if metadata.is_dir() {
        return Err(FileFault::Directory);
    }
    if !metadata.is_file() {
        return Err(FileFault::Special);
    }
    let mut bytes = Vec::new();
    let mut limited = file.take(largest.saturating_add(1));
    let length = limited
        .read_to_end(&mut bytes)
        .map_err(FileFault::Unreadable)?;
    if u64::try_from(length).is_ok_and(|length| length <= largest) {
        Ok((bytes, metadata))
    } else {
        Err(FileFault::TooLarge(largest))
    }
}
