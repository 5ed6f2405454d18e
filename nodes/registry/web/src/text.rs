//! Text that a client has pushed, made fit for a page. Templates escape its markup.

use std::fmt::Write as _;

/// Bytes of a name: a platform, a media type, a file.
pub(crate) const NAME: usize = 120;

/// About `bytes` of the text. Characters that are invisible, or reorder their neighbours, are written as their codes.
pub(crate) fn shown(text: &str, bytes: usize) -> String {
    let mut shown = String::new();
    for letter in text.chars() {
        if shown.len() >= bytes {
            shown.push('…');
            break;
        }
        if is_deceptive(letter) {
            let _infallible = write!(shown, "‹U+{:04X}›", u32::from(letter));
        } else {
            shown.push(letter);
        }
    }
    shown
}

/// The joiners U+200C and U+200D stay: Persian words and emoji need them.
fn is_deceptive(letter: char) -> bool {
    (letter.is_control() && !matches!(letter, '\n' | '\r' | '\t'))
        || matches!(
            letter,
            '\u{061c}'
                | '\u{200b}'
                | '\u{200e}'
                | '\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{feff}'
                | '\u{e0000}'..='\u{e007f}'
        )
}

/// A name for a download that needs no quoting in a header or an address, and names no directory.
pub(crate) fn file_name(wanted: &str) -> String {
    let last = wanted.rsplit(['/', '\\']).next().unwrap_or_default();
    let letters = last.trim_start_matches('.').chars().take(NAME);
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || ".-_".contains(letter);
    let name: String = letters
        .map(|letter| if is_plain(letter) { letter } else { '_' })
        .collect();
    if name.is_empty() {
        "download".to_owned()
    } else {
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overrides_become_visible_and_words_of_any_script_stay() {
        assert_eq!(shown("a\u{202e}gpj.exe", 99), "a‹U+202E›gpj.exe");
        assert_eq!(shown("\u{2067}\0", 99), "‹U+2067›‹U+0000›");
        assert_eq!(shown("שלום\nmañana", 99), "שלום\nmañana");
        assert_eq!(shown("abc", 2), "ab…");
        assert_eq!(shown("ab", 2), "ab");
    }

    #[test]
    fn names_of_downloads_are_plain() {
        assert_eq!(file_name("../../.a\"\r\nb: c.json"), "a___b__c.json");
        assert_eq!(file_name("dir/"), "download");
    }
}
