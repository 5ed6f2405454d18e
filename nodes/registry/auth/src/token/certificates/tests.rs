//! Valid and invalid certificate chains.

use proptest::prelude::*;

use super::super::algorithm::SignatureAlgorithm;
use super::super::test_keys::{CertificateProperties, TestCertificate, now};
use super::*;

fn bundle(certificates: &[&TestCertificate]) -> Bundle {
    let pem: String = certificates.iter().map(|holder| holder.pem()).collect();
    Bundle::parse(pem.as_bytes()).unwrap()
}

fn leads(bundle: &Bundle, chain: &[&TestCertificate]) -> bool {
    let chain: Vec<_> = chain.iter().map(|holder| holder.der.clone()).collect();
    bundle.key_of(&chain, now()).is_ok()
}

#[test]
fn a_chain_must_lead_to_the_bundle() {
    let root = TestCertificate::self_signed(CertificateProperties::ROOT, SignatureAlgorithm::ES256);
    let foreign =
        TestCertificate::self_signed(CertificateProperties::ROOT, SignatureAlgorithm::ES256);
    let middle = TestCertificate::below(&root, CertificateProperties::MIDDLE);
    let leaf = TestCertificate::below(&root, CertificateProperties::LEAF);
    let below_middle = TestCertificate::below(&middle, CertificateProperties::LEAF);
    let below_leaf = TestCertificate::below(&leaf, CertificateProperties::LEAF);
    let of_foreign = TestCertificate::below(&foreign, CertificateProperties::LEAF);
    let trusted = bundle(&[&root]);
    assert!(leads(&trusted, &[&leaf]));
    assert!(leads(&trusted, &[&leaf, &root]));
    assert!(leads(&trusted, &[&below_middle, &middle]));
    assert!(leads(&trusted, &[&below_middle, &of_foreign, &middle]));
    assert!(leads(&bundle(&[&middle]), &[&below_middle]));
    assert!(!leads(&trusted, &[]));
    assert!(!leads(&trusted, &[&below_middle]));
    // From an authority with the same name, and with the trusted one added.
    assert!(!leads(&trusted, &[&of_foreign]));
    assert!(!leads(&trusted, &[&of_foreign, &foreign]));
    assert!(!leads(&trusted, &[&of_foreign, &root]));
    // Signed by a certificate that is not an authority.
    assert!(!leads(&trusted, &[&below_leaf, &leaf]));
}

#[test]
fn expired_certificates_are_refused() {
    let root = TestCertificate::self_signed(CertificateProperties::ROOT, SignatureAlgorithm::ES256);
    let trusted = bundle(&[&root]);
    let expired = TestCertificate::below(&root, CertificateProperties::LEAF.valid(-1000, -1));
    let coming = TestCertificate::below(&root, CertificateProperties::LEAF.valid(1, 1000));
    let old_middle = TestCertificate::below(&root, CertificateProperties::MIDDLE.valid(-1000, -1));
    let below = TestCertificate::below(&old_middle, CertificateProperties::LEAF);
    assert!(!leads(&trusted, &[&expired]) && !leads(&trusted, &[&coming]));
    assert!(!leads(&trusted, &[&below, &old_middle]));
    let old_root = TestCertificate::self_signed(
        CertificateProperties::ROOT.valid(-1000, -1),
        SignatureAlgorithm::ES256,
    );
    let leaf = TestCertificate::below(&old_root, CertificateProperties::LEAF);
    assert!(!leads(&bundle(&[&old_root]), &[&leaf]));
    assert!(!leads(&bundle(&[&old_root]), &[&old_root]));
    // With a valid certificate beside the expired one.
    assert!(leads(&bundle(&[&old_root, &root]), &[&root]));
}

/// `openssl req -x509` makes authorities, and token servers sign with their keys.
#[test]
fn a_certificate_of_the_bundle_is_a_valid_chain() {
    for algorithm in [
        SignatureAlgorithm::ES256,
        SignatureAlgorithm::ES384,
        SignatureAlgorithm::ES512,
        SignatureAlgorithm::RS256,
        SignatureAlgorithm::EdDSA,
    ] {
        let root = TestCertificate::self_signed(CertificateProperties::ROOT, algorithm);
        let key = bundle(&[&root])
            .key_of(std::slice::from_ref(&root.der), now())
            .unwrap();
        assert!(key.is_for(algorithm), "{algorithm:?}");
    }
}

#[test]
fn keys_have_a_thumbprint_and_a_libtrust_id() {
    for algorithm in [
        SignatureAlgorithm::ES256,
        SignatureAlgorithm::ES384,
        SignatureAlgorithm::ES512,
        SignatureAlgorithm::RS256,
        SignatureAlgorithm::EdDSA,
    ] {
        let root = TestCertificate::self_signed(CertificateProperties::ROOT, algorithm);
        let bundle = bundle(&[&root]);
        let name = root.signer.thumbprint();
        assert!(bundle.keys.get(&name)[0].is_for(algorithm), "{algorithm:?}");
        let (_, parsed) = X509Certificate::from_der(&root.der).unwrap();
        let old = libtrust_id(parsed.public_key().raw);
        assert!(bundle.keys.get(&old)[0].is_for(algorithm), "{algorithm:?}");
    }
    // From the SHA-256 of `abc`, computed with Python.
    let expected = "XJ4B:NP4P:AHH6:UQKB:IDPF:3LRC:EOYA:GYND:SYLX:VHFU:CD7W:D4QA";
    assert_eq!(libtrust_id(b"abc"), expected);
}

#[test]
fn unusable_bundles_are_reported() {
    let message = |content: &str| Bundle::parse(content.as_bytes()).unwrap_err().to_string();
    assert_eq!(message(""), "it holds no certificate: it is empty");
    assert!(message("junk").starts_with("it holds no certificate: it is not PEM"));
    let key = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
    assert!(message(key).starts_with("it holds no certificate: it is a private key"));
    let root = TestCertificate::self_signed(CertificateProperties::ROOT, SignatureAlgorithm::ES256);
    let bad = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    assert_eq!(
        message(&format!("{}{bad}", root.pem())),
        "certificate 2 is malformed"
    );
    let beside = format!("{key}# text\n{}", root.pem());
    assert!(leads(&Bundle::parse(beside.as_bytes()).unwrap(), &[&root]));
}

proptest! {
    #[test]
    fn no_certificate_panics(bytes in any::<Vec<u8>>(), flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4)) {
        let root = TestCertificate::self_signed(CertificateProperties::ROOT, SignatureAlgorithm::ES256);
        let trusted = bundle(&[&root]);
        let mut leaf = TestCertificate::below(&root, CertificateProperties::LEAF).der;
        let whole = leaf.clone();
        for (at, byte) in flips {
            let at = at.index(leaf.len());
            leaf[at] = byte;
        }
        prop_assert!(leaf == whole || trusted.key_of(&[leaf], now()).is_err());
        prop_assert!(trusted.key_of(std::slice::from_ref(&bytes), now()).is_err());
        drop(Bundle::parse(&bytes));
    }
}
