//! The settings that readers of repositories need: which ones are mirrors, and how long records keep images.

use std::sync::Arc;
use std::time::Duration;

use roadstead_config::Config;
use roadstead_oci::Name;
use roadstead_tag_rules::InUseRules;

use crate::MirrorScope;
use crate::hold_period::{HoldPeriod, HoldPeriods};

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

/// How long pulls and the undo keep images.
pub fn hold_periods(config: &Config) -> HoldPeriods {
    if config.suspects.retention().is_some() || config.suspects.collection().is_some() {
        return HoldPeriods::default();
    }

    let history = config
        .history
        .undo
        .map_or(HoldPeriod::Stored, HoldPeriod::Written);
    let Some(retention) = &config.retention else {
        // The notes may stem from a longer `retention.undo`.
        let undo = config
            .history
            .undo
            .map_or(HoldPeriod::Stored, HoldPeriod::AtLeast);
        return HoldPeriods {
            in_use: HoldPeriod::AtLeast(Duration::ZERO),
            in_use_rules: Arc::default(),
            undo,
            history,
        };
    };

    let period = |duration, is_omitted| {
        if is_omitted {
            HoldPeriod::AtLeast(duration)
        } else {
            HoldPeriod::Written(duration)
        }
    };
    HoldPeriods {
        in_use: period(retention.in_use, config.omitted.retention_in_use),
        in_use_rules: Arc::new(InUseRules::new(&retention.rules)),
        undo: period(retention.undo, config.omitted.retention_undo),
        history,
    }
}
