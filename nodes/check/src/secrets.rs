//! The secrets that checks send to other servers, whose errors may repeat them.

use roadstead_config::{
    AzureCredentials, Config, DriverKind, MirrorCredentials, RedisServers, Secret, SecretSource,
};

/// A shorter value is also a part of ordinary words, and hiding it there would reveal it.
const SHORTEST: usize = 6;

pub(crate) fn of(config: &Config) -> Vec<&str> {
    let mut all: Vec<&Secret> = Vec::new();
    match &config.storage.driver {
        DriverKind::S3(s3) => {
            if let Some(keys) = &s3.credentials {
                all.extend(keys.access_key.written());
                all.extend(keys.secret_key.written());
                all.extend(&keys.session_token);
            }
        }
        DriverKind::Azure(azure) => match &azure.credentials {
            AzureCredentials::SharedKey(secret) | AzureCredentials::ClientSecret { secret, .. } => {
                all.push(secret);
            }
            AzureCredentials::Default => {}
        },
        _ => {}
    }
    if let Some(redis) = &config.redis {
        all.extend(&redis.credentials.password);
        if let RedisServers::Sentinel { credentials, .. } = &redis.servers {
            all.extend(&credentials.password);
        }
    }
    let peers = config.replication.iter().flat_map(|it| &it.peers);
    let mirrors = config.proxy.iter().chain(&config.mirrors);
    for mirror in mirrors.chain(peers.map(|peer| &peer.remote)) {
        if let MirrorCredentials::Password {
            password: SecretSource::Written(secret),
            ..
        }
        | MirrorCredentials::IdentityToken(secret) = &mirror.credentials
        {
            all.push(secret);
        }
    }
    all.extend(config.ui.oidc.iter().map(|oidc| &oidc.client_secret));
    all.extend(config.log.hooks.iter().flat_map(|hook| &hook.password));
    let texts = all.into_iter().map(Secret::expose);
    texts.filter(|text| text.len() >= SHORTEST).collect()
}
