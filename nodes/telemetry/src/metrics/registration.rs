//! Creates metrics, and registers them in the same step.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};

/// A family of histograms with the same buckets.
pub(super) type Histograms<Labels> = Family<Labels, Histogram, fn() -> Histogram>;

/// Registers a metric, and returns a handle to it.
pub(super) trait Register {
    fn add_with<M: Metric + Clone>(&mut self, name: &str, help: &str, metric: M) -> M;

    fn add<M: Metric + Clone + Default>(&mut self, name: &str, help: &str) -> M {
        self.add_with(name, help, M::default())
    }
}

impl Register for Registry {
    fn add_with<M: Metric + Clone>(&mut self, name: &str, help: &str, metric: M) -> M {
        self.register(name, help, metric.clone());
        metric
    }
}

/// A count as the value of a gauge.
pub(super) fn gauge_value(count: impl TryInto<i64>) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}

/// Declares a struct of metrics with a function `register`. A field is `field: Type = "name", "help";`, and a histogram has
/// its empty value after the help.
macro_rules! metric_group {
    ($(#[$attribute:meta])* $visibility:vis struct $group:ident {
        $($(#[$comment:meta])* $field:ident: $kind:ty = $name:literal, $help:expr $(, $empty:expr)?;)*
    }) => {
        $(#[$attribute])*
        $visibility struct $group {
            $($(#[$comment])* $field: $kind,)*
        }

        impl $group {
            pub(super) fn register(registry: &mut prometheus_client::registry::Registry) -> Self {
                use super::registration::Register as _;
                Self {
                    $($field: registry.add_with($name, $help, metric_group!(@empty $kind $(, $empty)?)),)*
                }
            }
        }
    };
    (@empty $kind:ty) => { <$kind>::default() };
    (@empty $kind:ty, $empty:expr) => { $empty };
}

pub(super) use metric_group;
