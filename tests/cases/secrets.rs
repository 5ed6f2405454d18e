//! No output contains a secret: neither the values of settings nor the content of files that settings name, however
//! damaged.
//!
//! The settings come from the configuration format's own table, so that new settings are included automatically.

mod files;
mod former_addresses;
mod running;
mod values;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// A marker inside secrets: 24 characters of base64, so that it is valid in a PEM key, a hash and a password.
const MARKER: &str = "Zq7hunter2Kx9WmB4vTc8RpL";

/// This many characters or bytes of the marker count as a leak.
const PIECE: usize = 6;

/// Checks that the output of a program contains no part of the marker: as text, hexadecimal digits or a list of
/// numbers, neither of the marker nor of its decoded bytes.
#[track_caller]
fn assert_hidden(case: &str, output: &str) {
    let decoded = STANDARD.decode(MARKER).expect("base64");
    let lower = output.to_lowercase();
    let numbers = format!(" {} ", output.replace([',', '[', ']', '\n'], " "));
    let numbers = numbers.split_whitespace().collect::<Vec<_>>().join(" ");
    for bytes in [MARKER.as_bytes(), &decoded] {
        for piece in bytes.windows(PIECE) {
            let text = String::from_utf8_lossy(piece);
            let each = |shown: fn(&u8) -> String| piece.iter().map(shown).collect::<Vec<_>>();
            let hexadecimal = each(|byte| format!("{byte:02x}")).concat();
            let list = each(u8::to_string).join(" ");
            let leaks =
                output.contains(&*text) || lower.contains(&hexadecimal) || numbers.contains(&list);
            assert!(
                !leaks,
                "{case}: the output contains a part of the secret:\n{output}"
            );
        }
    }
}

/// Sets a key of the format's table; `endpoints[].headers.*[]` becomes a list with a map with a list.
fn put(root: &mut Value, key: &str, value: Value) {
    let mut section = root;
    for segment in key.split('.') {
        let name = segment.trim_end_matches("[]");
        let name = if name.starts_with('*') { "x" } else { name };
        if !section.is_object() {
            *section = json!({});
        }
        section = &mut section[name];
        for _list in 0..(segment.len() - segment.trim_end_matches("[]").len()) / "[]".len() {
            if !section.is_array() {
                *section = json!([{}]);
            }
            section = &mut section[0];
        }
    }
    *section = value;
}

#[test]
#[should_panic(expected = "a part of the secret")]
fn a_marker_in_a_list_of_numbers_is_found() {
    assert_hidden("itself", &format!("{:?}", MARKER.as_bytes()));
}
