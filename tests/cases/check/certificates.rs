//! The checks of certificates.

use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use roadstead_tests::scratch;

use super::{Checked, IN_MEMORY};

const CERTIFICATE: &str = "http.tls: certificate";
const CHAIN: &str = "http.tls: chain";
const NAME: &str = "http.tls: name";

fn params(name: &str, years: (i32, i32)) -> CertificateParams {
    let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date_time_ymd(years.0, 1, 1);
    params.not_after = date_time_ymd(years.1, 1, 1);
    params
}

fn authority(name: &str, years: (i32, i32)) -> CertificateParams {
    let mut params = params(name, years);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn key() -> KeyPair {
    KeyPair::generate().expect("a key")
}

/// Checks a registry with this chain and key, on a machine that trusts `root.pem`.
fn check(home: &Path, chain: &str, key: &KeyPair, host: &str) -> Checked {
    std::fs::write(home.join("chain.pem"), chain).expect("a file");
    std::fs::write(home.join("key.pem"), key.serialize_pem()).expect("a file");
    let files = home.display();
    let tls = format!("{{certificate: '{files}/chain.pem', key: '{files}/key.pem'}}");
    let yaml = format!("{IN_MEMORY}http: {{host: 'https://{host}:5000', tls: {tls}}}\n");
    Checked::with(&yaml, |run| run.env("SSL_CERT_FILE", home.join("root.pem")))
}

#[test]
fn key_validity_chain_and_name_are_checked() {
    const VALID: (i32, i32) = (2000, 2999);
    const HOST: &str = "registry.example.test";
    let (home, own) = (scratch(), key());
    let root = CertifiedIssuer::self_signed(authority("root", VALID), key()).expect("a root");
    std::fs::write(home.path().join("root.pem"), root.pem()).expect("a file");
    let issued = |leaf, middle| {
        let middle = CertifiedIssuer::signed_by(authority("middle", middle), key(), &root)
            .expect("an issuer");
        let leaf = params("*.example.test", leaf).signed_by(&own, &middle);
        [leaf.expect("a certificate").pem(), middle.pem()]
    };
    let check = |chain: &str, key: &KeyPair, host: &str| check(home.path(), chain, key, host);
    let right = issued(VALID, VALID);
    check(&right.concat(), &own, HOST)
        .passes()
        .has(CERTIFICATE, "ok", "2999-01-01")
        .has(CHAIN, "ok", "CN=root")
        .has(NAME, "ok", HOST);
    check(&right[0], &own, HOST)
        .passes()
        .has(CHAIN, "warning", "issuer CN=middle");
    check(&right.concat(), &own, "example.test")
        .fails(&[NAME])
        .has(NAME, "failed", "*.example.test");
    check(&right.concat(), &key(), HOST)
        .fails(&[CERTIFICATE])
        .has(CERTIFICATE, "failed", "key.pem")
        .hides("PRIVATE KEY-");
    check(&issued((2000, 2001), VALID).concat(), &own, HOST)
        .fails(&[CERTIFICATE])
        .has(CERTIFICATE, "failed", "expired on 2001");
    check(&issued((2998, 2999), VALID).concat(), &own, HOST)
        .fails(&[CERTIFICATE])
        .has(CERTIFICATE, "failed", "clock");
    check(&issued(VALID, (2000, 2001)).concat(), &own, HOST).fails(&[CHAIN]);
    let alone = authority("127.0.0.1", VALID)
        .self_signed(&own)
        .expect("a certificate");
    check(&alone.pem(), &own, "127.0.0.1")
        .passes()
        .has(CHAIN, "warning", "self-signed")
        .has(NAME, "ok", "127.0.0.1");
    std::fs::write(home.path().join("root.pem"), alone.pem()).expect("a file");
    check(&alone.pem(), &own, "127.0.0.1")
        .passes()
        .has(CHAIN, "ok", "this machine trusts");
}
