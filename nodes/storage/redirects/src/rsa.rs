//! RSA signatures with SHA-1 (PKCS #1 v1.5), which `aws-lc-rs` verifies but does not make. This calls the C library
//! below it.

#![expect(
    unsafe_code,
    reason = "the safe interface of AWS-LC does not sign with SHA-1"
)]

use std::path::PathBuf;
use std::ptr::NonNull;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use aws_lc_sys::{
    CBS, ERR_clear_error, EVP_PKEY_free, EVP_PKEY_get1_RSA, EVP_parse_private_key, NID_sha1, RSA,
    RSA_free, RSA_private_key_from_bytes, RSA_sign, RSA_size,
};
use roadstead_pem::{Contents, FileError};
use rustls_pki_types::PrivateKeyDer;

/// Why the signing key cannot be used. Contains nothing of the key.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file has no readable key.
    #[error(transparent)]
    File(#[from] FileError),
    /// The key is of another kind, or damaged.
    #[error(
        "{} holds a private key that is damaged or not RSA; `openssl genrsa -out KEY 2048` makes one for CloudFront",
        .0.display()
    )]
    NotRsa(PathBuf),
}

/// A private key. It owns one reference to the library's object.
#[derive(derive_more::Debug)]
#[debug("RsaKey")]
pub(crate) struct RsaKey(NonNull<RSA>);

// SAFETY: the object belongs to no thread, and its reference count is atomic.
unsafe impl Send for RsaKey {}
// SAFETY: shared references only sign and ask for the size, which `rsa.h` allows from several threads at a time.
unsafe impl Sync for RsaKey {}

impl RsaKey {
    /// The first key of a file, in PKCS #1 or PKCS #8.
    pub(crate) fn of(file: &Contents) -> Result<Self, KeyError> {
        aws_lc_rs::init();
        let rsa = match file.private_key()? {
            PrivateKeyDer::Pkcs1(key) => from_pkcs1(key.secret_pkcs1_der()),
            PrivateKeyDer::Pkcs8(key) => from_pkcs8(key.secret_pkcs8_der()),
            _ => None,
        };
        forget_errors();
        let key = rsa.map(Self).filter(|key| key.sign_sha1(b"").is_some());
        key.ok_or_else(|| KeyError::NotRsa(file.path().to_owned()))
    }

    /// The same message always has the same signature.
    pub(crate) fn sign_sha1(&self, message: &[u8]) -> Option<Vec<u8>> {
        let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, message);
        let (hash, rsa) = (hash.as_ref(), self.0.as_ptr());
        // SAFETY: the key is valid as long as `self`.
        let size = unsafe { RSA_size(rsa) };
        let mut signature = vec![0_u8; usize::try_from(size).ok()?];
        let (out, mut length) = (signature.as_mut_ptr(), 0);
        // SAFETY: the call reads `hash`, and writes `length` and at most `RSA_size` bytes.
        let signed = unsafe {
            RSA_sign(
                NID_sha1,
                hash.as_ptr(),
                hash.len(),
                out,
                &raw mut length,
                rsa,
            )
        };
        forget_errors();
        (signed == 1 && length == size).then_some(signature)
    }
}

fn from_pkcs1(der: &[u8]) -> Option<NonNull<RSA>> {
    // SAFETY: the call reads only the slice, and keeps no pointer into it.
    NonNull::new(unsafe { RSA_private_key_from_bytes(der.as_ptr(), der.len()) })
}

fn from_pkcs8(der: &[u8]) -> Option<NonNull<RSA>> {
    let mut input = CBS {
        data: der.as_ptr(),
        len: der.len(),
    };
    // SAFETY: the call reads only the slice that `input` describes, and keeps no pointer into it.
    let any = NonNull::new(unsafe { EVP_parse_private_key(&raw mut input) })?;
    // SAFETY: `any` is a valid key. The result is a reference of its own, or null for another kind of key.
    let rsa = unsafe { EVP_PKEY_get1_RSA(any.as_ptr()) };
    // SAFETY: this is the only reference to `any`, and it is not used again.
    unsafe { EVP_PKEY_free(any.as_ptr()) };
    NonNull::new(rsa)
}

/// Empties this thread's queue of errors, which other users of the library would take for theirs.
fn forget_errors() {
    // SAFETY: the call has no preconditions.
    unsafe { ERR_clear_error() };
}

impl Drop for RsaKey {
    fn drop(&mut self) {
        // SAFETY: this releases the one reference that `self` owns.
        unsafe { RSA_free(self.0.as_ptr()) };
    }
}
