//! The quotas of the running registry. It may have refused the configuration file, or read another one.

use roadstead_config::{Config, QuotaRules, QuotaSettings};
use serde_json::Value;

use crate::table::size;
use crate::{caller, output, status};

/// Tells the operator of each configured quota that is not among them. Without a running registry, they are the configured ones.
pub(super) fn of(config: &Config) -> QuotaRules {
    // A remote command has the settings of its server.
    if config.quotas.is_empty() || caller::get().is_some() {
        return config.quotas.clone();
    }

    let status = status::ask(config, status::Extent::Nodes).unwrap_or_else(|error| {
        output::note(format!(
            "the quotas are those of the configuration, and may not be in force: {error:#}"
        ));
        None
    });
    let Some(in_force) = status.as_ref().and_then(listed_in) else {
        return config.quotas.clone();
    };

    let listed = config.quotas.listed.iter();
    let missing = listed.filter(|quota| !in_force.listed.contains(quota));
    let missing = missing.map(|quota| (quota.label(), quota.limit));
    let default = config
        .quotas
        .default
        .filter(|limit| in_force.default != Some(*limit));

    for (label, limit) in
        missing.chain(default.map(|limit| (QuotaRules::DEFAULT_LABEL.to_owned(), limit)))
    {
        output::note(format!(
            "the configured quota of {} for {label} is not in force: it takes ten seconds, and in a cluster the file of each node; \
             `roadstead status` tells if the file was refused",
            size(limit),
        ));
    }
    in_force
}

/// `None` if no node runs, or its release does not tell.
fn listed_in(status: &Value) -> Option<QuotaRules> {
    let mut rules = QuotaRules::default();
    for quota in status.get("quotas")?.as_array()? {
        let limit = quota.get("limit")?.as_u64()?;
        let prefix = match quota.get("prefix")?.as_str()? {
            QuotaRules::DEFAULT_LABEL => {
                rules.default = Some(limit);
                continue;
            }
            "/" => None,
            label => Some(label.trim_end_matches('/').parse().ok()?),
        };
        rules.listed.push(QuotaSettings { prefix, limit });
    }
    Some(rules)
}
