//! Quoting: a value from a client must not end a line or control a terminal.

use std::fmt::Write as _;

use crate::byte_set::{ByteSet, UNESCAPED};

/// Characters that logrus writes without quotes.
static UNQUOTED: ByteSet = ByteSet::alphanumeric_and(b"-._/@^+");

/// Writes a value like logrus: without quotes where possible, else quoted like Go's strings.
pub(crate) fn write_value(out: &mut String, text: &str) {
    if UNQUOTED.prefix(text.as_bytes()) == text.len() {
        out.push_str(text);
    } else {
        write_quoted(out, text);
    }
}

/// Writes `text` like Go's `%q`: printable characters stay, the others are escaped.
pub(crate) fn write_quoted(out: &mut String, text: &str) {
    out.push('"');
    let rest = write_unescaped(out, text);
    for character in rest.chars() {
        write_escaped(out, character);
    }
    out.push('"');
}

/// Writes the beginning that needs no escapes, and returns the rest.
pub(crate) fn write_unescaped<'a>(out: &mut String, text: &'a str) -> &'a str {
    let (unescaped, rest) = text.split_at(UNESCAPED.prefix(text.as_bytes()));
    out.push_str(unescaped);
    rest
}

/// Writes a message for a terminal: without quotes, and without control characters.
pub(crate) fn write_words(out: &mut String, text: &str) {
    for character in text.chars() {
        match character {
            '"' | '\\' => out.push(character),
            _ => write_escaped(out, character),
        }
    }
}

/// The name with `_` in place of characters that could end it. Names come from the program and its configuration.
pub(crate) fn plain_name(name: &str) -> String {
    name.replace(
        |it| matches!(it, ' ' | '=' | '"' | '\\') || !is_printable(it),
        "_",
    )
}

fn write_escaped(out: &mut String, character: char) {
    let code = u32::from(character);
    let _infallible = match character {
        '"' | '\\' => write!(out, "\\{character}"),
        '\x07' => out.write_str("\\a"),
        '\x08' => out.write_str("\\b"),
        '\x0c' => out.write_str("\\f"),
        '\n' => out.write_str("\\n"),
        '\r' => out.write_str("\\r"),
        '\t' => out.write_str("\\t"),
        '\x0b' => out.write_str("\\v"),
        _ if is_printable(character) => out.write_char(character),
        _ if code < 0x80 => write!(out, "\\x{code:02x}"),
        _ if code < 0x1_0000 => write!(out, "\\u{code:04x}"),
        _ => write!(out, "\\U{code:08x}"),
    };
}

/// Whether a character is visible or a space, and does nothing else: no control character, no line or paragraph
/// separator, no change of the text direction.
///
/// Uses the table of the standard library behind the escapes of `Debug`. Not as the first character of a string, since
/// `Debug` escapes some printable characters there.
pub(crate) fn is_printable(character: char) -> bool {
    match character {
        // `µ` is in the duration of most requests.
        ' '..='~' | 'µ' => true,
        _ if character.is_ascii() => false,
        _ => {
            let mut buffer = [b'a'; 5];
            let length = 1 + character.encode_utf8(&mut buffer[1..]).len();
            std::str::from_utf8(&buffer[..length])
                .is_ok_and(|text| text.escape_debug().nth(1) != Some('\\'))
        }
    }
}
