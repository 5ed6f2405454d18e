//! The records that joined nodes keep in the storage for cold starts.
//!
//! ```text
//! /roadstead/cold-start/auth.<cluster>.<version>.<kind>     the cluster's kind of `auth`
//!                       secrets.<cluster>.<version>.<key>   the secrets that the cluster created, encrypted
//!                       tokens.<cluster>.<version>.<key>    the hashes of the access tokens, encrypted
//! ```
//! The highest version counts, so a late write of a paused node changes nothing. `<key>` is the id of the encryption key.

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use roadstead_acme::Seal;
use roadstead_config::{ClusterCredentials, Config};
use roadstead_content::SigningKeys;
use roadstead_metadata_client::{SigningSecret, SigningSecrets, Timestamp};
use roadstead_pem::Pair;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, StoreError, StorePath};
use roadstead_util::system_clock;
use tokio::sync::watch;

pub(super) const AUTH: &str = "auth";
pub(super) const SECRETS: &str = "secrets";
pub(super) const TOKENS: &str = "tokens";

/// The kind of `auth` of an open registry.
pub(super) const NO_AUTH: &str = "none";

/// Separates these keys from others that are derived from the same credentials.
const KEY_LABEL: &[u8] = b"cold start, 1\n";

/// Three times the hashes of the 10,000 valid tokens that a cluster can have.
const RECORD_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{kind}.{cluster}.{version}.{last}")]
pub(super) struct RecordName {
    pub(super) kind: String,
    pub(super) cluster: String,
    pub(super) version: u64,
    /// The kind of `auth`, or the id of the key.
    pub(super) last: String,
}

impl RecordName {
    pub(super) fn new(kind: &str, cluster: &str, version: u64, last: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            cluster: cluster.to_owned(),
            version,
            last: last.to_owned(),
        }
    }

    fn parse(name: &str) -> Option<Self> {
        let mut parts = name.splitn(4, '.');
        let (kind, cluster) = (parts.next()?, parts.next()?);
        let version = parts.next()?.parse().ok()?;
        Some(Self::new(kind, cluster, version, parts.next()?))
    }

    pub(super) async fn list(store: &dyn Driver) -> Result<Vec<Self>, StoreError> {
        let paths = store.list_paths(&own::COLD_START).await?;
        let names = paths.iter().map(StorePath::name);
        Ok(names.filter_map(Self::parse).collect())
    }

    pub(super) fn path(&self) -> Result<StorePath, StoreError> {
        Ok(own::COLD_START.join(&self.to_string())?)
    }
}

/// An encryption key, derived from a node's credentials for the metadata service: with those, it can read the same there.
#[derive(Debug)]
pub(super) struct RecordKey {
    pub(super) id: String,
    seal: Seal,
}

impl RecordKey {
    fn new(secret: &[u8]) -> Result<Self> {
        let seal = Seal::new(&[KEY_LABEL, secret].concat()).ok();
        let seal = seal.context("could not derive an encryption key")?;
        let id = format!("{:016x}", seal.id());
        Ok(Self { id, seal })
    }

    /// The keys of a node. The first one encrypts.
    pub(super) async fn all_of(config: &Config) -> Result<Vec<Self>> {
        let cluster = config.cluster.as_ref();
        match cluster.and_then(|cluster| cluster.credentials.clone()) {
            Some(ClusterCredentials::Secret(secret)) => {
                let previous = cluster.and_then(|cluster| cluster.previous_secret.as_ref());
                let all = std::iter::once(&secret).chain(previous);
                all.map(|it| Self::new(it.expose().as_bytes())).collect()
            }
            // Read each time: the next start has the key that is in the file then.
            Some(ClusterCredentials::Tls(tls)) => {
                let reading = move || Pair::read(&tls.certificate, &tls.key);
                let pair = tokio::task::spawn_blocking(reading).await?;
                Ok(vec![Self::new(
                    pair.context("cluster.tls")?.key.secret_der(),
                )?])
            }
            None => Ok(Vec::new()),
        }
    }

    /// Whether all nodes of the cluster have the same keys.
    pub(super) fn is_shared(config: &Config) -> bool {
        let cluster = config.cluster.as_ref();
        let credentials = cluster.and_then(|cluster| cluster.credentials.as_ref());
        matches!(credentials, Some(ClusterCredentials::Secret(_)))
    }

    /// The name is authenticated, so that no record can pass for a later one.
    pub(super) fn encrypt(&self, name: &RecordName, content: Vec<u8>) -> Result<Bytes> {
        let sealed = self.seal.close(name.to_string().as_bytes(), content).ok();
        Ok(sealed.context("encryption failed")?.into())
    }

    /// `None` for a damaged record.
    pub(super) async fn read(
        &self,
        store: &dyn Driver,
        name: &RecordName,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let sealed = match store.get(&name.path()?, RECORD_BYTES).await {
            Err(StoreError::TooLarge { .. }) => return Ok(None),
            sealed => sealed?,
        };
        Ok(self.seal.open(name.to_string().as_bytes(), &sealed).ok())
    }
}

/// The content of a record before its encryption.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct RecordContent {
    /// 0 without content.
    pub(super) version: u64,
    pub(super) bytes: Vec<u8>,
}

/// The signing secrets that the metadata service has last sent to this node. Cheap to clone.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("SecretsCopy")]
pub(super) struct SecretsCopy(pub(super) watch::Sender<RecordContent>);

impl SecretsCopy {
    /// Takes over the secrets of the metadata service.
    pub(super) fn update(&self, secrets: &SigningSecrets, keys: &SigningKeys) {
        self.0.send_replace(RecordContent {
            version: secrets_version(secrets),
            bytes: encode_secrets(secrets, system_clock()()),
        });
        keys.update(secrets);
    }

    /// Takes over the secrets of a record, unless the metadata service has answered meanwhile.
    pub(super) fn restore(&self, secrets: &SigningSecrets, keys: &SigningKeys) {
        // An update waits until this guard is dropped.
        let received = self.0.borrow();
        if received.version == 0 {
            keys.update(secrets);
        }
    }
}

pub(super) fn secrets_version(secrets: &SigningSecrets) -> u64 {
    secrets.since.0.saturating_add(1)
}

/// A secret, when it became the newest, and when it expires.
type StoredSecret = (Vec<u8>, Timestamp, Option<Timestamp>);

fn encode_secrets(secrets: &SigningSecrets, now: SystemTime) -> Vec<u8> {
    let now = Timestamp::from(now);
    let stored = secrets.all.iter().map(|secret| {
        let expires = secret.good_for.map(|time| now.plus(time));
        (secret.bytes.clone(), now.minus(secret.age), expires)
    });
    serde_json::to_vec(&stored.collect::<Vec<StoredSecret>>()).unwrap_or_default()
}

/// The secrets that have not expired.
pub(super) fn decode_secrets(bytes: &[u8], now: SystemTime) -> Option<SigningSecrets> {
    let stored: Vec<StoredSecret> = serde_json::from_slice(bytes).ok()?;
    let now = Timestamp::from(now);
    let between =
        |from: Timestamp, to: Timestamp| Duration::from_millis(to.0.saturating_sub(from.0));
    let all = stored
        .into_iter()
        .map(|(bytes, since, expires)| SigningSecret {
            bytes,
            age: between(since, now),
            good_for: expires.map(|expires| between(now, expires)),
        });
    let valid = all.filter(|secret| secret.good_for != Some(Duration::ZERO));
    Some(SigningSecrets {
        all: valid.collect(),
        since: Timestamp::default(),
    })
}

#[cfg(test)]
mod tests {
    use roadstead_storage_driver::MemoryDriver;

    use super::*;

    const NOW: Timestamp = Timestamp(1_790_000_000_000);
    const FROZEN_NAME: &str = "secrets.c1.7.d98f9fe07f215bcd";
    const FROZEN_CONTENT: &[u8] = b"[[[1,2],1789999940000,1790000030000],[[3],1789999998000,null]]";
    const FROZEN_RECORD: &[u8] = include_bytes!("../../tests/golden/cold-start-secrets-1.bin");

    #[tokio::test]
    async fn a_frozen_record_opens_only_with_its_key_and_name() {
        let store: &dyn Driver = &MemoryDriver::new();
        let key = RecordKey::new(b"a secret of the cluster").unwrap();
        let (name, later) = [7, 8]
            .map(|it| RecordName::new(SECRETS, "c1", it, &key.id))
            .into();
        assert_eq!(name.to_string(), FROZEN_NAME);
        for name in [&name, &later] {
            let path = name.path().unwrap();
            store.put_one(&path, FROZEN_RECORD.into()).await.unwrap();
        }
        let listed = RecordName::list(store).await.unwrap();
        assert_eq!(listed, [name.clone(), later.clone()]);
        let content = key.read(store, &name).await.unwrap();
        assert_eq!(content.as_deref(), Some(FROZEN_CONTENT));
        assert_eq!(key.read(store, &later).await.unwrap(), None);
        let other = RecordKey::new(b"another secret").unwrap();
        assert_eq!(other.read(store, &name).await.unwrap(), None);
    }

    #[test]
    fn a_replaced_secret_expires_in_the_record_too() {
        let secrets = decode_secrets(FROZEN_CONTENT, NOW.into()).unwrap();
        assert_eq!(secrets.all[0].good_for, Some(Duration::from_secs(30)));
        assert_eq!(secrets.all[1].age, Duration::from_secs(2));
        assert_eq!(encode_secrets(&secrets, NOW.into()), FROZEN_CONTENT);
        let later = NOW.plus(Duration::from_secs(30)).into();
        let left = decode_secrets(FROZEN_CONTENT, later).unwrap().all;
        assert_eq!((left.len(), &*left[0].bytes), (1, &[3][..]));
    }
}
