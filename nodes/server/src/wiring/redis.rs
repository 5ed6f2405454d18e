//! The section `redis`.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use roadstead_cache::{RedisOptions, RedisTimeLimits, TlsPem};
use roadstead_config::{RedisSettings, RedisTls};
use roadstead_pem::{Contents, Pair, to_pem};
use rustls::RootCertStore;

/// Reads the files of `redis.tls`. Blocks.
pub fn options(settings: &RedisSettings) -> Result<RedisOptions> {
    Ok(RedisOptions {
        settings: settings.clone(),
        tls: settings.tls.as_ref().map(tls).transpose()?,
        timeouts: RedisTimeLimits::capped(&settings.timeouts),
    })
}

/// Reads the certificates: the Redis library takes PEM.
fn tls(tls: &RedisTls) -> Result<TlsPem> {
    let identity = match &tls.identity {
        Some((certificate, key)) => {
            let pair = Pair::read(certificate, key).context("redis.tls")?;
            let (chain, key) = pair.to_pem();
            Some((chain.into_bytes(), key.into_bytes()))
        }
        None => None,
    };
    Ok(TlsPem {
        identity,
        authorities: authorities(&tls.authorities)?,
    })
}

/// The certificates of all files as one PEM text.
fn authorities(paths: &[PathBuf]) -> Result<Option<Vec<u8>>> {
    if paths.is_empty() {
        return Ok(None);
    }
    let (mut roots, mut all) = (RootCertStore::empty(), Vec::new());
    for path in paths {
        let certificates = Contents::read(path).and_then(|file| file.add_authorities(&mut roots));
        all.extend(certificates.context("redis.tls.rootcas, redis.tls.clientcas")?);
    }
    Ok(Some(to_pem(&all).into_bytes()))
}
