//! What the section `retention` means for pulls.

use std::time::Duration;

use roadstead_auth::Granted;
use roadstead_config::Config;
use roadstead_repository::{HoldPeriod, hold_periods};

#[derive(Debug, Default)]
pub(crate) struct PullSettings {
    pub(crate) has_rules: bool,
    /// The shortest period of a rule for which a pull keeps a tag or an image.
    pub(crate) shortest_pull_period: Option<Duration>,
    /// `retention.inuse`. A save recomputes from it how long earlier pulls keep their manifests.
    pub(crate) period: HoldPeriod,
    ignored: Vec<String>,
}

impl PullSettings {
    pub(crate) fn of(config: &Config) -> Self {
        let retention = config.retention.as_ref();

        // A read-only registry leaves it to the writing one to shorten the period.
        let period = match hold_periods(config).in_use {
            written @ HoldPeriod::Written(_) if !config.storage.read_only => written,
            _ => HoldPeriod::AtLeast(retention.map_or_default(|settings| settings.in_use)),
        };

        let rules = retention.iter().flat_map(|settings| &settings.rules);
        let periods = rules.flat_map(|rule| [rule.keep.pulled_within, rule.in_use]);
        Self {
            has_rules: retention.is_some(),
            shortest_pull_period: periods.flatten().filter(|period| !period.is_zero()).min(),
            period,
            ignored: retention.map_or_default(|settings| settings.ignore_pulls.clone()),
        }
    }

    /// Whether the settings exclude the pulls of this user or access token.
    pub(crate) fn ignores(&self, client: &Granted) -> bool {
        let names = [client.user(), client.token()];
        self.ignored
            .iter()
            .any(|ignored| names.contains(&Some(ignored.as_str())))
    }
}
