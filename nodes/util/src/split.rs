//! Splits the texts of requests.

/// As `text.rsplit_once(mark)` for an ASCII mark, with fewer instructions: this decodes no characters.
#[inline]
pub fn split_at_last(text: &str, mark: u8) -> Option<(&str, &str)> {
    let at = text.bytes().rposition(|byte| byte == mark)?;
    Some((text.get(..at)?, text.get(at + 1..)?))
}

#[cfg(test)]
mod tests {
    #[test]
    fn splits_like_the_standard_library() {
        for text in ["", "/", "a", "a/", "/a", "a/b/c", "ä/ö/ü"] {
            assert_eq!(super::split_at_last(text, b'/'), text.rsplit_once('/'));
        }
    }
}
