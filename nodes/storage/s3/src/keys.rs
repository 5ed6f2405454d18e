//! The source of a copy, as its header names it.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Characters to escape: all except those that URLs leave alone.
const SOURCE: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The value of a copy's source header.
pub(crate) fn source(bucket: &str, key: &str) -> String {
    let key = utf8_percent_encode(key, SOURCE);
    format!("{bucket}/{key}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_are_encoded() {
        assert_eq!(source("b", "a b/c+d/é.x"), "b/a%20b/c%2Bd/%C3%A9.x");
    }
}
