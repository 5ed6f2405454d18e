//! Sizes as people read them.

use std::borrow::Borrow;

/// `31.4 MB`, in powers of a thousand, as docker prints them. Templates pass references.
pub fn format_size(bytes: impl Borrow<u64>) -> String {
    let bytes = *bytes.borrow();
    const UNITS: [&str; 6] = ["kB", "MB", "GB", "TB", "PB", "EB"];
    if bytes < 1000 {
        return format!("{bytes} B");
    }
    let (bytes, mut unit) = (u128::from(bytes), 1);
    for name in UNITS {
        unit *= 1000;
        let rounded = |bytes: u128| (bytes + unit / 2) / unit;
        let (tenths, whole) = (rounded(bytes * 10), rounded(bytes));
        if tenths < 1000 {
            return format!("{}.{} {name}", tenths / 10, tenths % 10);
        }
        if whole < 1000 {
            return format!("{whole} {name}");
        }
    }
    // 2^64 bytes are 18 EB.
    String::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_three_digits() {
        for (bytes, text) in [
            (0, "0 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (31_449_000, "31.4 MB"),
            (123_456_789, "123 MB"),
            (999_960, "1.0 MB"),
            (5_000_000_000, "5.0 GB"),
            (u64::MAX, "18.4 EB"),
        ] {
            assert_eq!(format_size(bytes), text, "{bytes}");
        }
    }
}
