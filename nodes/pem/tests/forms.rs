//! Certificates and keys in all supported formats, and errors for others.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a failing helper fails its test"
)]

use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use roadstead_pem::{Contents, Pair, certificates};
use rustls::pki_types::PrivateKeyDer;

/// A server certificate and its CA certificate, as PEM and DER.
struct Sample {
    leaf: String,
    issuer: String,
    key: String,
    leaf_der: Vec<u8>,
    issuer_der: Vec<u8>,
    key_der: Vec<u8>,
}

impl Sample {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "root");
        let key = KeyPair::generate().unwrap();
        let issuer = CertifiedIssuer::self_signed(params, key).unwrap();
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        let leaf = params.signed_by(&key, &issuer).unwrap();
        Self {
            leaf: leaf.pem(),
            issuer: issuer.pem(),
            key: key.serialize_pem(),
            leaf_der: leaf.der().to_vec(),
            issuer_der: issuer.der().to_vec(),
            key_der: key.serialize_der(),
        }
    }

    fn chain(&self) -> String {
        format!("{}{}", self.leaf, self.issuer)
    }

    /// Asserts that chain and key are parsed in the right order.
    fn is_read_from(&self, form: &str, chain: &[u8], key: &[u8]) {
        let pair = pair(chain, key).unwrap_or_else(|error| panic!("{form}: {error}"));
        let chain: Vec<&[u8]> = pair.chain.iter().map(AsRef::as_ref).collect();
        assert_eq!(chain, [&self.leaf_der, &self.issuer_der], "{form}");
        assert_eq!(pair.key.secret_der(), self.key_der, "{form}");
    }
}

fn pair(chain: &[u8], key: &[u8]) -> Result<Pair, String> {
    let (chain, key) = (chain.to_vec(), key.to_vec());
    let pair = Pair::of(
        &Contents::of("tls.crt", chain),
        &Contents::of("tls.key", key),
    );
    pair.map_err(|error| format!("{error}"))
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

/// One text as people save it.
fn saved(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let marked = format!("\u{feff}{text}");
    let indented = format!("    {}  \n", text.trim_end().replace('\n', "  \n    "));
    vec![
        ("as it is", text.into()),
        ("byte-order mark", marked.clone().into()),
        (
            "marked files joined by cat",
            text.replace("-----BEGIN", "\u{feff}-----BEGIN").into(),
        ),
        ("UTF-16", utf16(&marked, u16::to_le_bytes)),
        ("UTF-16, big endian", utf16(&marked, u16::to_be_bytes)),
        ("CRLF", text.replace('\n', "\r\n").into()),
        ("CR", text.replace('\n', "\r").into()),
        ("indented", indented.into()),
        ("empty lines", text.replace('\n', "\n\n").into()),
        (
            "text around it",
            format!("# Zoë: -----BEGIN HERE\nsubject=x\n\n{text}\nend\n").into(),
        ),
    ]
}

/// One text in the forms that are refused, each with the beginning of the command that converts it.
fn mangled(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let escaped = text.replace('\n', "\\n");
    vec![
        ("iconv -f UTF-16LE", utf16(text, u16::to_le_bytes)),
        ("sed 's", text.replace('\n', "\\r\\n").into()),
        ("jq -r", format!("\"{escaped}\"\n").into()),
        ("sed 's", escaped.into()),
        ("sed -E", text.replace('\n', " ").into()),
        ("sed -E", text.replace('\n', "").into()),
        ("base64 -di", STANDARD.encode(text).into()),
    ]
}

#[test]
fn a_pair_is_parsed_in_all_encodings() {
    let sample = Sample::new();
    for (form, chain) in saved(&sample.chain()) {
        sample.is_read_from(form, &chain, sample.key.as_bytes());
    }
    for (form, key) in saved(&sample.key) {
        sample.is_read_from(form, sample.chain().as_bytes(), &key);
    }
    let both = format!("{}{}", sample.key, sample.chain());
    for (form, both) in saved(&both) {
        sample.is_read_from(form, &both, &both);
    }
    let turned = format!("{}{}", sample.issuer, sample.leaf);
    sample.is_read_from("the issuer first", turned.as_bytes(), &sample.key_der);
}

/// Runs the command of a message on the file `FILE`, and returns the converted content.
fn converted(directory: &Path, message: &str, command: &str, content: &[u8]) -> Vec<u8> {
    let named = message.split('`').find(|part| part.starts_with(command));
    let named = named.unwrap_or_else(|| panic!("{command}: {message}"));
    std::fs::write(directory.join("FILE"), content).unwrap();

    let printing = named.replace(" > NEW", "").replace(" -out PEM", "");
    let ran = Command::new("sh")
        .args(["-c", &printing])
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(ran.status.success(), "{named}: {ran:?}");
    ran.stdout
}

#[test]
fn the_command_in_a_refusal_converts_the_file() {
    let sample = Sample::new();
    let directory = tempfile::tempdir().unwrap();
    let both = format!("{}{}", sample.chain(), sample.key);
    for (command, form) in mangled(&both) {
        for message in [
            pair(&form, sample.key.as_bytes()).unwrap_err(),
            pair(sample.chain().as_bytes(), &form).unwrap_err(),
        ] {
            assert!(message.contains(command), "{message}");
            // Not every machine has jq.
            if command != "jq -r" {
                let plain = converted(directory.path(), &message, command, &form);
                sample.is_read_from(command, &plain, &plain);
            }
        }
    }
}

#[test]
fn no_block_of_a_chain_is_skipped_silently() {
    let sample = Sample::new();
    let (leaf, issuer) = (&sample.leaf, &sample.issuer);
    let (unended, _) = issuer.split_once("-----END").unwrap();
    for (chain, cause) in [
        (format!("{leaf}{unended}{issuer}"), "cut off"),
        (format!("{}{issuer}", leaf.trim_end()), "a line of its own"),
        (
            format!("{leaf}{}", issuer.replace('\n', "\\n")),
            "line ends",
        ),
        (
            format!(
                "{leaf}{}",
                issuer.replace("CERTIFICATE", "TRUSTED CERTIFICATE")
            ),
            "openssl x509",
        ),
    ] {
        let message = pair(chain.as_bytes(), sample.key.as_bytes()).unwrap_err();
        assert!(message.contains(cause), "{message}");
    }
}

/// `>>` in `PowerShell` appends UTF-16.
#[test]
fn a_chain_in_two_encodings_is_refused() {
    let sample = Sample::new();
    let wide = |text: &str| -> Vec<u8> {
        let marked = format!("\u{feff}{text}");
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    for parts in [
        [sample.leaf.clone().into_bytes(), wide(&sample.issuer)],
        [wide(&sample.leaf), sample.issuer.clone().into_bytes()],
    ] {
        let message = pair(&parts.concat(), sample.key.as_bytes()).unwrap_err();
        assert!(message.contains("mixes UTF-16"), "{message}");
    }
}

fn openssl(directory: &Path, arguments: &str) {
    let ran = Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(ran.status.success(), "openssl {arguments}: {ran:?}");
}

#[test]
fn files_from_openssl_are_parsed() {
    let sample = Sample::new();
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    std::fs::write(dir.join("key"), &sample.key).unwrap();
    let read = |name: &str| std::fs::read(dir.join(name)).unwrap();
    openssl(dir, "ec -in key -out sec1");
    openssl(dir, "ecparam -name prime256v1 -out parameters");
    let sec1 = [read("parameters"), read("sec1")].concat();
    let pair = pair(sample.chain().as_bytes(), &sec1).unwrap();
    assert!(matches!(pair.key, PrivateKeyDer::Sec1(_)));
    let der = certificates(&sample.leaf_der).unwrap();
    assert_eq!(der[0].as_ref(), sample.leaf_der);
    let with_line_end = [&sample.key_der[..], b"\n"].concat();
    sample.is_read_from("DER", sample.chain().as_bytes(), &with_line_end);
}

#[test]
fn wrapped_certificates_are_refused_with_their_conversion() {
    let sample = Sample::new();
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    std::fs::write(dir.join("chain"), sample.chain()).unwrap();
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap();
    let refusal = |chain: &[u8]| pair(chain, sample.key.as_bytes()).unwrap_err();

    openssl(dir, "crl2pkcs7 -nocrl -certfile chain -out p7");
    openssl(
        dir,
        "x509 -in chain -trustout -addtrust serverAuth -out trusted",
    );
    for (command, form) in [
        ("openssl pkcs7", read("p7")),
        ("openssl pkcs7", read("p7").replace("PKCS7", "CERTIFICATE")),
        ("while openssl x509", read("trusted") + &sample.issuer),
    ] {
        let plain = converted(dir, &refusal(form.as_bytes()), command, form.as_bytes());
        sample.is_read_from(command, &plain, sample.key.as_bytes());
    }

    openssl(dir, "pkcs7 -in p7 -outform DER -out p7.der");
    let binary = refusal(&std::fs::read(dir.join("p7.der")).unwrap());
    assert!(binary.contains("-inform DER"), "{binary}");
}

#[test]
fn unusable_files_are_reported_with_a_remedy() {
    let sample = Sample::new();
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    std::fs::write(dir.join("leaf"), &sample.leaf).unwrap();
    std::fs::write(dir.join("key"), &sample.key).unwrap();
    let read = |name: &str| std::fs::read(dir.join(name)).unwrap();
    let refused = |chain: &[u8], key: &[u8], parts: &[&str]| {
        let message = pair(chain, key).unwrap_err();
        assert!(parts.iter().all(|part| message.contains(part)), "{message}");
    };
    let (chain, key) = (sample.chain().into_bytes(), sample.key.clone().into_bytes());
    refused(
        &key,
        &chain,
        &["certificate: tls.crt holds no certificate", "swapped"],
    );
    refused(
        &chain,
        &chain,
        &["key: tls.key holds no private key", "swapped"],
    );
    refused(b"", &key, &["it is empty"]);
    refused(b"ssh-rsa AAAA", &key, &["not PEM"]);
    let dashes = sample.leaf.replace("-----BEGIN", "\u{2014}BEGIN");
    refused(dashes.as_bytes(), &key, &["five hyphens"]);
    let other = Sample::new().key;
    refused(
        &chain,
        other.as_bytes(),
        &["key: tls.key does not belong", "tls.crt"],
    );
    openssl(dir, "pkey -in key -aes128 -passout pass:secret -out pkcs8");
    openssl(
        dir,
        "pkcs8 -topk8 -in key -passout pass:secret -outform DER -out pkcs8.der",
    );
    openssl(dir, "ec -in key -aes128 -passout pass:secret -out sec1");
    for encrypted in ["pkcs8", "pkcs8.der", "sec1"] {
        refused(&chain, &read(encrypted), &["is encrypted", "openssl pkey"]);
    }
    openssl(
        dir,
        "pkcs12 -export -in leaf -inkey key -passout pass:secret -out archive",
    );
    refused(&read("archive"), &key, &["PKCS#12", "openssl pkcs12"]);
    refused(&chain, &read("archive"), &["PKCS#12", "openssl pkcs12"]);
    openssl(dir, "req -new -key key -subj /CN=a -out request");
    refused(&read("request"), &key, &["a certificate signing request"]);
    openssl(dir, "pkey -in key -pubout -out public");
    refused(&chain, &read("public"), &["a public key"]);
}

/// No error contains a part of the file: no text, no hexadecimal digits, no list of numbers.
#[test]
fn errors_never_contain_key_material() {
    let sample = Sample::new();
    let both = format!("{}{}", sample.chain(), sample.key);
    let lines: Vec<&str> = sample
        .key
        .lines()
        .filter(|line| !line.starts_with('-'))
        .collect();
    for (_, form) in saved(&both).into_iter().chain(mangled(&both)) {
        for at in (0..form.len()).step_by(37) {
            let (before, after) = form.split_at(at);
            let damaged = [
                before.to_vec(),
                after.to_vec(),
                [before, b"\"", after].concat(),
                [before, &[0xff], after].concat(),
            ];
            for bytes in damaged {
                let Err(error) =
                    Pair::of(&Contents::of("a", bytes.clone()), &Contents::of("b", bytes))
                else {
                    continue;
                };
                let message = format!("{error} {error:?}");
                assert!(message.len() < 600, "{message}");
                for line in &lines {
                    for piece in line.as_bytes().as_chunks::<8>().0 {
                        assert!(
                            !message.contains(str::from_utf8(piece).unwrap()),
                            "{message}"
                        );
                        assert!(
                            !message.contains(format!("{piece:?}").trim_matches(['[', ']'])),
                            "{message}"
                        );
                    }
                }
            }
        }
    }
}

#[test]
fn directories_pipes_and_large_files_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let message = |path: &Path| Contents::read(path).unwrap_err().to_string();
    let said = message(directory.path());
    assert!(
        said.contains("is a directory") && said.contains("bind mount"),
        "{said}"
    );
    assert!(message(Path::new("/dev/zero")).contains("not a regular file"));
    let missing = message(&directory.path().join("none"));
    assert_eq!(missing.matches("No such file").count(), 1, "{missing}");
    let large = directory.path().join("large");
    std::fs::File::create(&large)
        .unwrap()
        .set_len((4 << 20) + 1)
        .unwrap();
    assert!(message(&large).ends_with("is larger than 4 MiB"));
}
