//! Numbers: medians, ratios, and how they are written.

/// Converts to a floating-point number.
#[expect(
    clippy::cast_precision_loss,
    reason = "52 bits are enough for a report"
)]
pub(crate) fn real(count: u64) -> f64 {
    count as f64
}

pub(crate) fn real_of(count: usize) -> f64 {
    real(count as u64)
}

/// The median and the quartiles.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
pub(crate) struct Quartiles {
    pub(crate) low: f64,
    pub(crate) median: f64,
    pub(crate) high: f64,
}

impl Quartiles {
    /// `None` for an empty list.
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut values: Vec<f64> = values
            .into_iter()
            .filter(|value| value.is_finite())
            .collect();
        values.sort_by(f64::total_cmp);
        Some(Self {
            low: at(&values, 0.25)?,
            median: at(&values, 0.5)?,
            high: at(&values, 0.75)?,
        })
    }

    /// The distance of the quartiles, relative to the median.
    pub(crate) fn width(self) -> f64 {
        (self.high - self.low) / self.median.abs().max(f64::MIN_POSITIVE)
    }
}

/// The quantile of the sorted values, interpolated if necessary.
pub(crate) fn at(sorted: &[f64], part: f64) -> Option<f64> {
    let last = sorted.len().checked_sub(1)?;
    let place = part * real_of(last);
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the index is within the values"
    )]
    let below = place.floor() as usize;
    let low = *sorted.get(below)?;
    let high = *sorted.get((below + 1).min(last))?;
    Some(low + (high - low) * (place - place.floor()))
}

/// With three significant digits.
pub(crate) fn short(value: f64) -> String {
    let size = value.abs();
    if size >= 100.0 {
        format!("{value:.0}")
    } else if size >= 10.0 {
        format!("{value:.1}")
    } else if size >= 1.0 {
        format!("{value:.2}")
    } else {
        format!("{value:.3}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_and_the_quartiles_are_computed() {
        let spread = Quartiles::of([5.0, 1.0, 4.0, 2.0, 3.0]).unwrap();
        assert_eq!((spread.low, spread.median, spread.high), (2.0, 3.0, 4.0));
        assert!((Quartiles::of([1.0, 2.0]).unwrap().median - 1.5).abs() < 1e-9);
        assert_eq!(Quartiles::of([]), None);
        assert_eq!(Quartiles::of([f64::NAN]), None);
    }

    #[test]
    fn numbers_are_written_short() {
        for (value, written) in [
            (1234.6, "1235"),
            (12.34, "12.3"),
            (1.234, "1.23"),
            (0.1234, "0.123"),
        ] {
            assert_eq!(short(value), written);
        }
    }
}
