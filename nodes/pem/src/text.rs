//! Decodes text from editors and shells.

use crate::FileFault;

/// The text of a file in UTF-8 or UTF-16, without byte-order marks, with `\n` or `\r\n` at line ends.
///
/// `PowerShell`'s `>` writes UTF-16. Without a byte-order mark, it is detected as in YAML 1.2 (section 5.2): by the zero byte in
/// the first character, which is ASCII in all these files.
pub fn text(bytes: &[u8]) -> Result<String, FileFault> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] => return Err(FileFault::NotText(None)),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0, first, ..] if *first != 0 => utf16(bytes, u16::from_be_bytes)?,
        [first, 0, ..] if *first != 0 => utf16(bytes, u16::from_le_bytes)?,
        _ => utf8(bytes)?,
    };
    Ok(lines(text))
}

fn utf8(bytes: &[u8]) -> Result<String, FileFault> {
    let text = str::from_utf8(bytes).map_err(|error| {
        let before = bytes.iter().take(error.valid_up_to());
        FileFault::NotText(Some(1 + before.filter(|byte| **byte == b'\n').count()))
    })?;
    Ok(text.to_owned())
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, FileFault> {
    let (units, []) = bytes.as_chunks::<2>() else {
        return Err(FileFault::NotText(None));
    };
    let decoded = char::decode_utf16(units.iter().map(|bytes| unit(*bytes)));
    decoded
        .collect::<Result<_, _>>()
        .map_err(|_lone_surrogate| FileFault::NotText(None))
}

/// Removes byte-order marks of joined files, and converts `\r` line ends.
fn lines(mut text: String) -> String {
    if text.contains('\u{feff}') {
        text = text.replace("\n\u{feff}", "\n");
        if text.starts_with('\u{feff}') {
            text.remove(0);
        }
    }
    if text.contains('\r') && !text.contains('\n') {
        text = text.replace('\r', "\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TEXT: &str = "# Zoë\nann: 1\n";

    fn utf16_of(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn common_encodings_are_decoded() {
        let marked = format!("\u{feff}{TEXT}");
        let forms = [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16_of(&marked, u16::to_le_bytes),
            utf16_of(&marked, u16::to_be_bytes),
            utf16_of(TEXT, u16::to_le_bytes),
            utf16_of(TEXT, u16::to_be_bytes),
            TEXT.replace('\n', "\r").into_bytes(),
        ];
        for form in forms {
            assert_eq!(text(&form).unwrap(), TEXT, "{form:?}");
        }
        let joined = format!("{marked}{marked}");
        assert_eq!(text(joined.as_bytes()).unwrap(), TEXT.repeat(2));
        assert_eq!(text(b"").unwrap(), "");
    }

    #[test]
    fn errors_contain_the_line_number_but_no_text() {
        let message = |bytes: &[u8]| text(bytes).unwrap_err().to_string();
        let latin = message(b"a\nsecret: Zo\xeb\n");
        assert_eq!(latin, "is not UTF-8 text (line 2); save it as UTF-8");
        for other in [&b"\xff\xfea"[..], b"\xff\xfe\0\0a\0\0\0", b"\xff\xfe\0\xd8"] {
            assert_eq!(message(other), "is not UTF-8 text; save it as UTF-8");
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
