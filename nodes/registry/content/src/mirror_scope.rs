//! Which repositories are mirrors: their content is fetched, not pushed.

use roadstead_config::Config;
use roadstead_oci::Name;
use roadstead_repository::MirrorScope;

/// The repositories that cache another registry, by the configuration.
pub fn mirror_scope(config: &Config) -> MirrorScope {
    if config.proxy.is_some() {
        return MirrorScope::All;
    }
    let prefixes = config.mirrors.iter();
    let prefixes: Vec<Name> = prefixes.filter_map(|it| it.prefix.clone()).collect();
    if prefixes.is_empty() {
        MirrorScope::None
    } else {
        MirrorScope::Below(prefixes)
    }
}
