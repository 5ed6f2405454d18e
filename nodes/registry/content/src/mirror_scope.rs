//! The settings that readers of repositories need: which ones are mirrors, and how long records keep images.

use roadstead_config::Config;
use roadstead_oci::Name;
use roadstead_repository::{HoldPeriods, MirrorScope};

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

/// How long pulls and undo lists keep images. A period is unknown if its section is missing or seems mistyped.
pub fn hold_periods(config: &Config) -> HoldPeriods {
    let is_certain =
        config.suspects.retention().is_none() && config.suspects.collection().is_none();
    let settings = config.retention.as_ref().filter(|_| is_certain);
    let history = config.history.undo.filter(|_| is_certain);
    HoldPeriods {
        in_use: settings.map(|it| it.in_use),
        undo: settings.map(|it| it.undo).or(history),
        history,
    }
}
