//! The kinds of metrics, and the declaration of a group of them.

use std::sync::atomic::Ordering;

pub(super) use prometheus_client::metrics::{counter::Counter, gauge::Gauge, histogram::Histogram};
pub(super) use prometheus_client::registry::Registry;

use prometheus_client::metrics::family::Family;

use super::labels::{Labels, Pairs, labels};

/// Families with a series for each set of labels.
pub(super) type Counters<L = Labels> = Family<L, Counter>;
pub(super) type Gauges<L = Labels> = Family<L, Gauge>;
pub(super) type Histograms<L> = Family<L, Histogram>;

/// A count as the value of a gauge.
pub(super) fn gauge_value(count: impl TryInto<i64>) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}

pub(super) fn set(gauges: &Gauges, pairs: Pairs<'_>, value: impl TryInto<i64>) {
    gauges.get_or_create(&labels(pairs)).set(gauge_value(value));
}

/// Adding 0 creates the series, so that a rate begins at zero.
pub(super) fn add(counters: &Counters, pairs: Pairs<'_>, count: u64) {
    counters.get_or_create(&labels(pairs)).inc_by(count);
}

/// For a total that is counted elsewhere. The counter never falls.
pub(super) fn raise(counters: &Counters, pairs: Pairs<'_>, total: u64) {
    let counter = counters.get_or_create(&labels(pairs));
    counter.inner().fetch_max(total, Ordering::Relaxed);
}

/// Declares a struct of metrics with a function `register`. A field is `field: Type = "name", "help";`, and a histogram has
/// its empty value after the help.
macro_rules! metric_group {
    ($(#[$attribute:meta])* $visibility:vis struct $group:ident {
        $($(#[$comment:meta])* $field:ident: $kind:ty = $name:literal, $help:literal $(, $empty:expr)?;)*
    }) => {
        $(#[$attribute])*
        $visibility struct $group {
            $($(#[$comment])* $field: $kind,)*
        }

        impl $group {
            pub(super) fn register(registry: &mut prometheus_client::registry::Registry) -> Self {
                let group = Self { $($field: metric_group!(@empty $kind $(, $empty)?),)* };
                $(registry.register($name, $help, group.$field.clone());)*
                group
            }
        }
    };
    (@empty $kind:ty) => { <$kind>::default() };
    (@empty $kind:ty, $empty:expr) => { $empty };
}

pub(super) use metric_group;
