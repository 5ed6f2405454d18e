//! RSA keys that all cases share, since generating one takes longer than most cases.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::registry::target_profile;
use crate::run::Run;

/// Writes a private key as PEM. No two calls in a process give the same key.
#[track_caller]
pub(crate) fn write_rsa_key(file: &Path) {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let directory = target_profile().join("test-keys");
    let key = directory.join(format!("{}.pem", NEXT.fetch_add(1, Ordering::Relaxed)));
    if !key.is_file() {
        std::fs::create_dir_all(&directory).expect("a directory");
        // Other cases see a whole key or none.
        let new = tempfile::NamedTempFile::new_in(&directory).expect("a file");
        Run::new("openssl")
            .args(["genpkey", "-quiet", "-algorithm", "RSA"])
            .args(["-pkeyopt", "rsa_keygen_bits:2048", "-out"])
            .arg(new.path())
            .ok();
        new.persist(&key).expect("a renamed file");
    }
    std::fs::copy(key, file).expect("a copy of the key");
}
