//! The files of a layout, in a directory or in a tar file. No name leads outside.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use roadstead_oci::{Algorithm, Digest, Hasher};
use roadstead_util::format_size;
use ruzstd::decoding::StreamingDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};

use super::tar_members::TarMembers;
use crate::error::{ArchiveError, refuse};

/// Bytes of a blob that are read at a time.
const PIECE: u64 = 1 << 20;

pub(super) const GZIP: &[u8] = b"\x1f\x8b";
pub(super) const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";

/// The frame without content with which `pzstd` begins.
const ZSTD_SKIPPED: &[u8] = b"\x50\x2a\x4d\x18";

/// The first bytes of files with other compressions, and the program that unpacks each.
const COMPRESSED: [(&[u8], &str); 3] = [
    (b"\xfd7zXZ", "unxz"),
    (b"BZh", "bunzip2"),
    (b"PK\x03\x04", "unzip"),
];

#[derive(Debug)]
pub(super) enum Files {
    /// A path without symbolic links.
    Directory(PathBuf),
    Tar(Arc<File>, TarMembers),
}

/// The bytes of one file of a layout.
#[derive(Debug, Clone)]
pub(crate) struct Extent {
    name: String,
    file: Arc<File>,
    start: u64,
    pub(crate) size: u64,
}

impl Files {
    /// Also returns the file itself, if it is an index.
    pub(super) fn open(path: &Path) -> Result<(Self, Option<Extent>), ArchiveError> {
        const SEEKABLE: &str =
            "a pipe or a device cannot be read in any order; save it as a file, and name that";
        let unreadable = |error| {
            ArchiveError::Refused(format!(
                "{error}; name a directory or a tar file that this user may read"
            ))
        };
        if path == Path::new("-") {
            return refuse(SEEKABLE);
        }
        let kind = path.metadata().map_err(unreadable)?;
        if !kind.is_dir() && !kind.is_file() {
            return refuse(SEEKABLE);
        }
        let path = path.canonicalize().map_err(unreadable)?;
        if kind.is_dir() {
            return Ok((Self::Directory(path), None));
        }
        let whole = Extent::of_file("the file", &path).map_err(unreadable)?;
        let start = whole.beginning()?;
        if let Some((_, program)) = COMPRESSED.iter().find(|(it, _)| start.starts_with(it)) {
            return refuse(format!(
                "the file is compressed; unpack it with {program} first"
            ));
        }
        if let (Some(b'{'), Some(directory)) = (start.trim_ascii_start().first(), path.parent()) {
            return Ok((Self::Directory(directory.to_owned()), Some(whole)));
        }
        let is_compressed = [GZIP, ZSTD, ZSTD_SKIPPED]
            .iter()
            .any(|it| start.starts_with(it));
        let (file, size) = if is_compressed {
            decompressed(&whole.file, start.starts_with(GZIP)).or_else(|error| refuse(format!(
                "could not decompress the file into {} ({error}); if that lacks room, name another directory in TMPDIR, otherwise copy the file again",
                std::env::temp_dir().display()
            )))?
        } else {
            (whole.file, whole.size)
        };
        let members = TarMembers::read(&file, size)?;
        Ok((Self::Tar(file, members), None))
    }

    pub(super) fn find(&self, name: &str) -> Result<Option<Extent>, ArchiveError> {
        match self {
            Self::Directory(root) => in_directory(root, name),
            Self::Tar(file, members) => Ok(members.find(name)?.map(|(start, size)| Extent {
                name: format!("{name:?}"),
                file: Arc::clone(file),
                start,
                size,
            })),
        }
    }
}

/// A temporary file without a name, and its size: the members of a tar file are read in any order.
fn decompressed(file: &File, is_gzip: bool) -> io::Result<(Arc<File>, u64)> {
    let (mut source, mut plain) = (BufReader::new(file), tempfile::tempfile()?);
    if is_gzip {
        io::copy(&mut MultiGzDecoder::new(&mut source), &mut plain)?;
    }
    while !is_gzip && !source.fill_buf()?.is_empty() {
        let frame = StreamingDecoder::new(&mut source);
        match frame.map(|mut frame| io::copy(&mut frame, &mut plain)) {
            Ok(copied) => copied.map(drop)?,
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => {
                source.seek_relative(length.into())?;
            }
            Err(error) => return Err(io::Error::other(error)),
        }
    }
    let size = plain.stream_position()?;
    plain.rewind()?;
    Ok((Arc::new(plain), size))
}

fn in_directory(root: &Path, name: &str) -> Result<Option<Extent>, ArchiveError> {
    let shown = format!("{name:?}");
    let path = match root.join(name).canonicalize() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        path => path.map_err(|error| unreadable(&shown, &error))?,
    };
    if !path.starts_with(root) {
        return leads_outside(name);
    }
    // Opening a named pipe would wait for ever.
    if !path.is_file() {
        return not_a_file(name);
    }
    let opened = Extent::of_file(&shown, &path);
    opened.map(Some).map_err(|error| unreadable(&shown, &error))
}

pub(super) fn leads_outside<T>(name: &str) -> Result<T, ArchiveError> {
    refuse(format!(
        "{name:?} leads out of the layout, and is not read; if you trust the layout, copy it with cp -rL"
    ))
}

pub(super) fn not_a_file<T>(name: &str) -> Result<T, ArchiveError> {
    refuse(format!(
        "{name:?} is not a regular file; copy the layout again, or unpack it if it is a tar file"
    ))
}

fn unreadable(name: &str, error: &io::Error) -> ArchiveError {
    ArchiveError::Refused(format!(
        "could not read {name}: {error}; check its permissions and the medium"
    ))
}

impl Extent {
    pub(super) fn of_file(name: &str, path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Self {
            name: name.to_owned(),
            size: file.metadata()?.len(),
            file: Arc::new(file),
            start: 0,
        })
    }

    /// Up to `most` bytes from this offset. Blocks.
    fn read(&self, at: u64, most: u64) -> Result<Bytes, ArchiveError> {
        let length = self.size.saturating_sub(at).min(most);
        let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
        let read = self.file.read_exact_at(&mut bytes, self.start + at);
        read.map_err(|error| unreadable(&self.name, &error))?;
        Ok(bytes.into())
    }

    /// Enough to tell the format.
    pub(super) fn beginning(&self) -> Result<Bytes, ArchiveError> {
        self.read(0, 16)
    }

    pub(super) fn whole(&self, limit: usize) -> Result<Bytes, ArchiveError> {
        if self.size > limit as u64 {
            return refuse(format!(
                "{} is larger than {}; copy the layout again, or export fewer images at a time",
                self.name,
                format_size(limit as u64)
            ));
        }
        self.read(0, self.size)
    }

    /// The offsets of its pieces.
    pub(crate) fn offsets(&self) -> impl Iterator<Item = u64> + use<> {
        (0..self.size.div_ceil(PIECE)).map(|number| number * PIECE)
    }

    /// Blocks.
    pub(crate) fn piece(&self, at: u64) -> Result<Bytes, ArchiveError> {
        self.read(at, PIECE)
    }

    /// Reads and hashes all of it. Blocks.
    pub(super) fn digest(&self, algorithm: Algorithm) -> Result<Digest, ArchiveError> {
        let mut hasher = Hasher::new(algorithm);
        for at in self.offsets() {
            hasher.update(&self.piece(at)?);
        }
        Ok(hasher.finish())
    }

    pub(crate) fn check(&self, found: &Digest, expected: &Digest) -> Result<(), ArchiveError> {
        if found == expected {
            return Ok(());
        }
        refuse(format!(
            "{} in the layout is damaged: its {} bytes do not match the digest {expected}; copy or export the layout again",
            self.name, self.size
        ))
    }
}
