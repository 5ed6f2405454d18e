//! Additional HTTP headers: a map from names to lists of values.

use std::path::PathBuf;

use crate::reader::{self, LocatedText, SettingReader};
use crate::scalar::InvalidValue;
use crate::secret::Secret;

/// The headers of this key, in the order of the file.
pub(crate) fn read(reader: &mut SettingReader<'_>, key: &str) -> Vec<(String, Vec<String>)> {
    let mut headers = Vec::new();
    for (name, list) in reader.entries(key) {
        let found = LocatedText {
            key: format!("{}.{name}", reader.full(key)),
            origin: &list.origin,
            text: name,
        };
        let name = reader.parse(&found, header_name);
        let values = reader::texts_of(&found.key, list).into_iter();
        let values = values.filter_map(|value| reader.parse(&value, header_value));
        let values = values.collect();
        headers.extend(name.map(|name| (name, values)));
    }
    headers
}

/// As [`read`], for headers of outgoing requests, which may hold passwords.
pub(crate) fn read_secret(reader: &mut SettingReader<'_>, key: &str) -> Vec<(String, Vec<Secret>)> {
    let hide = |values: Vec<String>| values.into_iter().map(Secret::from).collect();
    read(reader, key)
        .into_iter()
        .map(|(name, values)| (name, hide(values)))
        .collect()
}

/// Headers whose values are in files.
pub(crate) fn read_files(reader: &mut SettingReader<'_>, key: &str) -> Vec<(String, PathBuf)> {
    let files = reader.each_entry(key, |name, file| {
        if header_name(name).is_err() {
            file.mistake("", "is not the name of a header");
        }
        let path = file.required_path("", "write the path of the file with the header's value")?;
        Some((name.to_owned(), path))
    });
    files.into_iter().flatten().collect()
}

/// RFC 9110, section 5.6.2: a token.
fn header_name(text: &str) -> Result<String, InvalidValue> {
    let in_token = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
    if text.is_empty() || !text.chars().all(in_token) {
        return Err(InvalidValue::new("is not the name of a header").tolerated("it is left out"));
    }
    Ok(text.to_owned())
}

/// RFC 9110, section 5.5: a control character could start another header.
pub(crate) fn header_value(text: &str) -> Result<String, InvalidValue> {
    if text.chars().any(|c| c.is_control() && c != '\t') {
        return Err(InvalidValue::new(
            "is not the value of a header: it holds a control character",
        ));
    }
    Ok(text.to_owned())
}
