//! The contents of a file, and the certificates and keys in it.

use std::fs::{File, Metadata};
use std::io::Read as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::der::{Der, sequence};
use crate::{FileError, FileFault, pem, text};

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

/// The certificates and keys of a file.
#[derive(Default)]
struct PemContents {
    certificates: Vec<CertificateDer<'static>>,
    keys: Vec<PrivateKeyDer<'static>>,
    has_encrypted_key: bool,
    /// Other content, with a remedy.
    other: Option<&'static str>,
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

    /// The contents as text, from UTF-8 or UTF-16.
    pub fn text(&self) -> Result<String, FileError> {
        text(&self.bytes).map_err(|fault| self.error(fault))
    }

    /// All certificates in the order of the file, at least one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, FileError> {
        certificates(&self.bytes).map_err(|fault| self.error(fault))
    }

    /// The first private key.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, FileError> {
        let mut found = PemContents::of(&self.bytes).map_err(|fault| self.error(fault))?;
        if found.keys.is_empty() {
            return Err(self.error(found.lacks_key()));
        }
        Ok(found.keys.swap_remove(0))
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

/// All certificates in PEM or DER, in their order, at least one.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, FileFault> {
    let found = PemContents::of(bytes)?;
    if found.certificates.is_empty() {
        return Err(found.lacks_certificate());
    }
    Ok(found.certificates)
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
    let file = opened.map_err(FileFault::Unreadable)?;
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

impl PemContents {
    fn of(bytes: &[u8]) -> Result<Self, FileFault> {
        let mut found = Self::default();
        if let Some(der) = sequence(bytes) {
            found.add(Der::of(der));
            return Ok(found);
        }
        if bytes.starts_with(JAVA_KEYSTORE) {
            found.other = Some(JAVA);
            return Ok(found);
        }
        let text = text(bytes)?;
        if text.trim().is_empty() {
            found.other = Some(EMPTY);
        }
        let blocks = pem::blocks(&text)?;
        if blocks.is_empty() && found.other.is_none() {
            return Self::without_markers(&text);
        }
        for block in blocks {
            found.add_block(&block);
        }
        Ok(found)
    }

    /// Base64 without PEM markers: DER, or a whole PEM file as in a Kubernetes secret.
    fn without_markers(text: &str) -> Result<Self, FileFault> {
        let decoded = pem::decode(text).unwrap_or_default();
        if sequence(&decoded).is_some() || decoded.starts_with(b"-----BEGIN ") {
            return Self::of(&decoded);
        }
        Ok(Self {
            other: Some(NOT_PEM),
            ..Self::default()
        })
    }

    fn add_block(&mut self, block: &pem::Block) {
        if block.is_encrypted {
            self.has_encrypted_key = true;
            return;
        }
        match (block.label.as_str(), Der::of(&block.der)) {
            // Parsed only where it is used: a bundle may contain unreadable certificates.
            ("CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE", Der::Unknown) => {
                self.certificates.push(block.der.clone().into());
            }
            ("PRIVATE KEY", Der::Unknown) => self
                .keys
                .push(PrivateKeyDer::Pkcs8(block.der.clone().into())),
            ("OPENSSH PRIVATE KEY", _) => self.other = Some(OPENSSH),
            ("PUBLIC KEY" | "RSA PUBLIC KEY", _) => self.other = Some(PUBLIC_KEY),
            (_, der) => self.add(der),
        }
    }

    fn add(&mut self, der: Der) {
        match der {
            Der::Certificates(certificates) => self.certificates.extend(certificates),
            Der::Key(key) => self.keys.push(key),
            Der::EncryptedKey => self.has_encrypted_key = true,
            Der::Archive => self.other = Some(ARCHIVE),
            Der::Request => self.other = Some(REQUEST),
            // Curve parameters and revocation lists.
            Der::Unknown => {}
        }
    }

    fn lacks_certificate(&self) -> FileFault {
        let has_key = !self.keys.is_empty() || self.has_encrypted_key;
        let instead = if has_key { SWAPPED_KEY } else { NOTHING };
        FileFault::Lacks {
            wanted: "certificate",
            instead: self.other.unwrap_or(instead),
        }
    }

    fn lacks_key(&self) -> FileFault {
        if self.has_encrypted_key {
            return FileFault::Encrypted;
        }
        let has_certificate = !self.certificates.is_empty();
        let instead = if has_certificate {
            SWAPPED_CERTIFICATE
        } else {
            NOTHING
        };
        FileFault::Lacks {
            wanted: "private key",
            instead: self.other.unwrap_or(instead),
        }
    }
}

const JAVA_KEYSTORE: &[u8] = &[0xfe, 0xed, 0xfe, 0xed];

const EMPTY: &str = "it is empty";
const NOTHING: &str = "there is none in it";
const NOT_PEM: &str = "it is not PEM, which has lines such as -----BEGIN CERTIFICATE-----";
const SWAPPED_KEY: &str =
    "it is a private key; the settings for certificate and key may be swapped";
const SWAPPED_CERTIFICATE: &str =
    "it is a certificate; the settings for certificate and key may be swapped";
const REQUEST: &str =
    "it is a certificate signing request; use the certificate that the authority issued for it";
const PUBLIC_KEY: &str = "it is a public key";
const OPENSSH: &str =
    "it is a key in OpenSSH's format; `ssh-keygen -p -m PKCS8 -f COPY` converts a copy of it";
const ARCHIVE: &str = "it is a PKCS#12 archive (.pfx, .p12); \
    `openssl pkcs12 -in ARCHIVE -nodes -out FILE` writes its certificates and key as PEM";
const JAVA: &str = "it is a Java keystore; \
    `keytool -importkeystore -srckeystore FILE -destkeystore ARCHIVE -deststoretype PKCS12` and then \
    `openssl pkcs12 -in ARCHIVE -nodes -out PEM` write it as PEM";
