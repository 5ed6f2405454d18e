//! Shared access signatures: URLs that the store accepts for a limited time.
//!
//! Start and end are by the store's clock, so this machine's does not matter. An account's SAS expiration policy requires the start.

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use roadstead_objects::escaped;
use roadstead_util::TimeFormat::Second;
use serde::Deserialize;
use sha2::Sha256;
use tokio::sync::Mutex;

use super::VERSION;

/// Azure's limit is seven days.
pub(super) const KEY_VALID: Duration = Duration::from_hours(160);
/// A key is renewed this long before it expires: longer than any signature is valid, also that for the largest layer.
const RENEWED_BEFORE: Duration = Duration::from_hours(124);
/// A signature begins this long ago, since the clocks of the store's servers differ. A key begins before its signatures.
pub(super) const BACKDATED: Duration = Duration::from_mins(1);

/// The keys that sign.
pub(super) enum SasSigner {
    /// The account's key.
    Account(Vec<u8>),
    /// A key that the account gives to holders of a token.
    Delegated(Mutex<Option<DelegationKey>>),
}

/// A key for signatures by Microsoft Entra ID.
#[derive(Clone, Deserialize, derive_more::Debug)]
#[serde(rename_all = "PascalCase")]
#[debug("DelegationKey")]
pub(super) struct DelegationKey {
    signed_oid: String,
    signed_tid: String,
    signed_start: String,
    signed_expiry: String,
    signed_service: String,
    signed_version: String,
    value: String,
    /// The end of its validity.
    #[serde(skip, default = "never")]
    pub(super) expires: SystemTime,
}

fn never() -> SystemTime {
    SystemTime::UNIX_EPOCH
}

impl DelegationKey {
    pub(super) fn is_fresh(&self, now: SystemTime) -> bool {
        self.expires > now + RENEWED_BEFORE
    }
}

/// The access that a URL allows.
#[derive(Clone, Copy, Debug)]
pub(super) enum Permission {
    Read,
    Write,
}

/// The resource and the time of a signature.
pub(super) struct SignedResource<'a> {
    pub(super) account: &'a str,
    pub(super) container: &'a str,
    pub(super) key: &'a str,
    pub(super) permission: Permission,
    pub(super) starts: SystemTime,
    pub(super) expires: SystemTime,
}

impl SignedResource<'_> {
    /// The query that makes a URL of this resource valid.
    pub(super) fn by_account(&self, key: &[u8]) -> String {
        // Identifier, address, protocol; the version and the resource; snapshot, encryption scope, five headers.
        let rest = format!("\n\n\n{VERSION}\nb\n\n\n\n\n\n\n");
        let text = format!("{}\n{rest}", self.first_lines());
        self.query("", &signature(key, &text))
    }

    /// As [`by_account`](Self::by_account), with a delegated key.
    pub(super) fn by_delegation(&self, key: &DelegationKey) -> String {
        let DelegationKey {
            signed_oid: oid,
            signed_tid: tid,
            signed_start: start,
            signed_expiry: expiry,
            signed_service: service,
            signed_version: version,
            value,
            ..
        } = key;
        let holder = format!("{oid}\n{tid}\n{start}\n{expiry}\n{service}\n{version}");
        // Authorized and unauthorized users, correlation, address, protocol; then as above.
        let rest = format!("\n\n\n\n\n{VERSION}\nb\n\n\n\n\n\n\n");
        let text = format!("{}\n{holder}\n{rest}", self.first_lines());
        let holder = format!(
            "&skoid={}&sktid={}&skt={}&ske={}&sks={}&skv={}",
            escaped(oid),
            escaped(tid),
            escaped(start),
            escaped(expiry),
            escaped(service),
            escaped(version)
        );
        let value = BASE64_STANDARD.decode(value).unwrap_or_default();
        self.query(&holder, &signature(&value, &text))
    }

    /// Permissions, the start, the expiry and the resource.
    fn first_lines(&self) -> String {
        let Self {
            account,
            container,
            key,
            ..
        } = self;
        let (permission, expiry) = (self.letter(), Second.of(self.expires));
        let start = Second.of(self.starts);
        format!("{permission}\n{start}\n{expiry}\n/blob/{account}/{container}/{key}")
    }

    fn letter(&self) -> &'static str {
        match self.permission {
            Permission::Read => "r",
            Permission::Write => "w",
        }
    }

    fn query(&self, holder: &str, signature: &str) -> String {
        let (permission, expiry) = (self.letter(), escaped(&Second.of(self.expires)));
        let (start, signature) = (escaped(&Second.of(self.starts)), escaped(signature));
        format!("sv={VERSION}&sr=b&sp={permission}&st={start}&se={expiry}{holder}&sig={signature}")
    }
}

fn signature(key: &[u8], text: &str) -> String {
    let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(key) else {
        // Keys of any length are valid.
        return String::new();
    };
    mac.update(text.as_bytes());
    BASE64_STANDARD.encode(mac.finalize().into_bytes())
}

impl std::fmt::Debug for SasSigner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SasSigner")
    }
}
