//! Why a file cannot be used.

use std::io;
use std::path::PathBuf;

/// Why a file cannot be used: its name, the cause and the remedy, but not its contents.
#[derive(Debug, thiserror::Error)]
#[error("{} {fault}", path.display())]
pub struct FileError {
    /// The file, as it was configured.
    pub path: PathBuf,
    /// The cause.
    pub fault: FileFault,
}

/// Why a file cannot be used. The text follows the file's name. Apart from errors of the system and names of other files, it
/// consists of fixed texts and line numbers, so that it cannot contain a secret.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileFault {
    /// The system returns an error.
    #[error("cannot be read: {0}")]
    Unreadable(io::Error),
    /// The path is a directory.
    #[error(
        "is a directory: name a file in it. Docker makes a directory where the file of a bind mount is missing on the host"
    )]
    Directory,
    /// A pipe, a socket or a device.
    #[error("is not a regular file")]
    Special,
    /// Larger than any valid file.
    #[error("is larger than {} MiB", .0 >> 20)]
    TooLarge(u64),
    /// Text in another encoding, with its first invalid line.
    #[error(
        "is not UTF-8 text (line {0}); save it as UTF-8, or convert it with `iconv -f WINDOWS-1252 -t UTF-8 FILE`"
    )]
    NotText(usize),
    /// Text from a JSON string or a variable.
    #[error(
        r"has the two characters \n in place of line ends; `sed 's/\\r//g; s/\\n/\n/g' FILE` converts it, or `jq -r . FILE` if it is in quotes"
    )]
    EscapedLineEnds,
    /// A form that is not read, and the command that converts it.
    #[error("must be converted: {0}")]
    OtherForm(&'static str),
    /// Damaged PEM, and the cause.
    #[error("is not PEM: {0}")]
    Damaged(&'static str),
    /// The expected content is missing.
    #[error("holds no {wanted}: {instead}")]
    Lacks {
        /// `certificate` or `private key`.
        wanted: &'static str,
        /// The actual content, and the remedy.
        instead: &'static str,
    },
    /// An encrypted key, for which a service cannot ask the passphrase.
    #[error(
        "holds a private key that is encrypted, and a service cannot ask for its passphrase: `openssl pkey -in KEY -out PLAIN` decrypts it"
    )]
    Encrypted,
    /// A damaged or unsupported key.
    #[error(
        "holds a private key that is damaged or cannot be used: RSA of 2048 to 8192 bits, ECDSA (P-256, P-384, P-521) and Ed25519 are supported"
    )]
    UnusableKey,
    /// The first certificate is invalid.
    #[error("begins with data that is not an X.509 certificate")]
    NotX509,
    /// No certificate belongs to an authority.
    #[error("holds no CA certificate")]
    NoAuthority,
    /// The key belongs to none of the certificates in the other file.
    #[error("does not belong to any certificate of {}", .0.display())]
    OtherKey(PathBuf),
}
