//! The content of a file where its path belongs. Errors about a path repeat it, so it is refused before any use.

use crate::mistake::{Mistake, ValueOrigin};

/// A line of Base64 has at least this many characters, and so has an encoded key or password hash.
const ENCODED: usize = 60;

/// Whether a text is the content of a file with secrets, rather than a path: PEM, JSON, a token, password hashes, or
/// one of them in Base64.
pub fn is_file_content(text: &str) -> bool {
    let text = text.trim();
    let word = text.split(' ').next().unwrap_or_default();
    let has = |class: fn(&u8) -> bool| word.as_bytes().iter().any(class);
    let is_base64 = word.len() >= ENCODED
        && !word.starts_with('/')
        && word
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"+/=".contains(&it))
        && has(u8::is_ascii_uppercase)
        && has(u8::is_ascii_lowercase);
    let marks = [
        "\n",
        "-----BEGIN",
        "\":",
        ":$2",
        ":$apr1$",
        ":$5$",
        ":$6$",
        ":{SHA}",
        "private_key:",
    ];
    is_base64
        || word.len() >= ENCODED && word.starts_with("eyJ")
        || marks.iter().any(|mark| text.contains(mark))
}

pub(crate) fn mistake(key: &str, origin: ValueOrigin) -> Mistake {
    let other = match key {
        "storage.gcs.keyfile" => ", or write the key's JSON in storage.gcs.credentials",
        _ => "",
    };
    let reason = format!(
        "looks like a key or other content of a file, not like a path; save it in a file and write its path{other}"
    );
    Mistake::new(key, origin, reason)
}

#[cfg(test)]
mod tests {
    use super::is_file_content;
    use crate::{Config, Sensitivity, settings};

    #[test]
    fn content_instead_of_a_path_is_refused_and_not_shown() {
        let encoded = "hunter2Zq7".repeat(8);
        let contents = [
            r#"{"private_key": "hunter2", "token_uri": "https://a.example"}"#.to_owned(),
            "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----\n".to_owned(),
            "ann:$2y$05$hunter2".to_owned(),
            format!("eyJhbGci.{encoded}.a-b"),
            encoded,
        ];
        let mut files = settings();
        files.retain(|it| it.is_used && it.sensitivity == Sensitivity::File);
        for file in files {
            let name = file
                .key
                .replace("[]", ".0")
                .replace('*', "m")
                .replace('.', "_");
            let name = format!("REGISTRY_{}", name.to_uppercase());
            for content in &contents {
                let text = "version: 0.1\nstorage: inmemory\nmirrors: {m: {remoteurl: 'https://a.example'}}";
                let refused = Config::load(text, [(name.clone(), content.clone())]);
                let said = refused.unwrap_err().to_string();
                assert!(
                    said.contains("looks like a key") && !said.contains("hunter2"),
                    "{name}: {said}"
                );
                assert_eq!(
                    said.contains("gcs.credentials"),
                    name.ends_with("GCS_KEYFILE")
                );
            }
        }
    }

    #[test]
    fn paths_are_no_content() {
        let long = "/run/Secrets1".repeat(9);
        for path in [
            "key.json",
            "/a b/tls.key\n",
            "https://a.example/keys",
            "{{ .Values.key }}",
            &long,
        ] {
            assert!(!is_file_content(path), "{path}");
        }
    }
}
