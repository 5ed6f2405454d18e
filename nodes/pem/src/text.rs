//! Decodes text from editors and shells.

use encoding_rs::UTF_8;

use crate::FileFault;
use crate::other_forms::{MIXED, UNMARKED_UTF_16};

/// The text of a file in UTF-8, or in UTF-16 with a byte-order mark, as `PowerShell`'s `>` writes it.
pub fn text(bytes: &[u8]) -> Result<String, FileFault> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);

    if text.contains('\0') {
        return Err(FileFault::OtherForm(UNMARKED_UTF_16));
    }
    if is_malformed && encoding != UTF_8 {
        return Err(FileFault::OtherForm(MIXED));
    }
    if is_malformed {
        let valid = text.split(char::REPLACEMENT_CHARACTER).next();
        let line = valid.unwrap_or_default().split('\n').count();
        return Err(FileFault::NotText(line));
    }
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TEXT: &str = "# Zoë\nann: 1\n";

    fn utf16_of(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    fn message(bytes: &[u8]) -> String {
        text(bytes).unwrap_err().to_string()
    }

    #[test]
    fn a_byte_order_mark_selects_the_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        let forms = [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16_of(&marked, u16::to_le_bytes),
            utf16_of(&marked, u16::to_be_bytes),
        ];
        for form in forms {
            assert_eq!(text(&form).unwrap(), TEXT, "{form:?}");
        }
        assert_eq!(text(b"").unwrap(), "");
    }

    #[test]
    fn utf_16_without_a_mark_is_refused_with_its_conversion() {
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let message = message(&utf16_of(TEXT, order));
            assert!(message.contains("iconv -f UTF-16LE"), "{message}");
        }
        assert!(message(b"\xff\xfe\0\0a\0\0\0").contains("zero bytes"));
    }

    #[test]
    fn errors_contain_the_line_number_but_no_text() {
        assert_eq!(
            message(b"a\nsecret: Zo\xeb\n"),
            "is not UTF-8 text (line 2); save it as UTF-8, or convert it with `iconv -f WINDOWS-1252 -t UTF-8 FILE`"
        );
        for damaged in [&b"\xff\xfea"[..], b"\xff\xfe\0\xd8"] {
            assert!(message(damaged).contains("mixes UTF-16"));
        }
    }

    proptest! {
        #[test]
        fn no_bytes_panic_and_text_stays_text(bytes in any::<Vec<u8>>(), clean in "[a-zë€𝄞:#\n]{0,50}") {
            drop(text(&bytes));
            prop_assert_eq!(text(clean.as_bytes()).unwrap(), clean);
        }
    }
}
