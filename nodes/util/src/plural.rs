//! Numbers in sentences.

/// The number with the words that fit it: `1 tag`, `2 tags`.
pub fn counted(number: impl ToString + Copy, one: &str, several: &str) -> String {
    let number = number.to_string();
    format!("{number} {}", if number == "1" { one } else { several })
}
