//! `http.tls`, key by key.

use super::{ClientAuth, SUITES, TlsSettings, TlsVersion};
use crate::Config;

fn load(yaml: &str) -> Result<(Option<TlsSettings>, Vec<String>), String> {
    let text = format!("version: 0.1\nstorage: inmemory\nhttp:\n  tls: {yaml}\n");
    let loaded = Config::load(&text, []).map_err(|mistakes| mistakes.to_string())?;
    let warnings = loaded.warnings.iter().map(ToString::to_string);
    Ok((loaded.config.http.tls, warnings.collect()))
}

/// With a certificate and its key.
fn with(yaml: &str) -> Result<(TlsSettings, Vec<String>), String> {
    let (tls, warnings) = load(&format!("{{certificate: /c, key: /k, {yaml}}}"))?;
    Ok((tls.expect("a certificate"), warnings))
}

#[test]
fn no_settings_mean_plain_http() {
    for yaml in [
        "",
        "{}",
        "{certificate: '', letsencrypt: {cachefile: ~, hosts: []}}",
    ] {
        assert_eq!(load(yaml), Ok((None, Vec::new())), "{yaml}");
    }
}

#[test]
fn an_incomplete_tls_section_is_a_mistake() {
    let certificate =
        "http.tls.certificate (line 4): is missing; write the path of the chain in PEM";
    let key = "http.tls.key (line 4): is missing; write the path of the certificate's key in PEM";
    assert_eq!(load("{certificate: /c}").unwrap_err(), key);
    assert_eq!(load("{key: /k}").unwrap_err(), certificate);
    let both = format!("{certificate}\n{key}");
    assert_eq!(load("{minimumtls: tls1.3}").unwrap_err(), both);
    assert_eq!(load("{clientcas: [/ca]}").unwrap_err(), both);
}

#[test]
fn tls_1_0_and_1_1_are_refused() {
    let minimum =
        |version: &str| with(&format!("minimumtls: {version}")).map(|(tls, _)| tls.minimum);
    assert_eq!(with("").unwrap().0.minimum, TlsVersion::Tls12);
    assert_eq!(minimum("tls1.2"), Ok(TlsVersion::Tls12));
    assert_eq!(minimum("tls1.3"), Ok(TlsVersion::Tls13));
    assert_eq!(minimum("TLS1.3"), Ok(TlsVersion::Tls13));
    for old in ["tls1.0", "tls1.1"] {
        let expected = format!(
            "http.tls.minimumtls (line 4): \"{old}\" is insecure and not supported (RFC 8996); \
             write tls1.2 or tls1.3"
        );
        assert_eq!(minimum(old), Err(expected));
    }
    assert!(
        minimum("1.2")
            .unwrap_err()
            .contains("is not one of tls1.2, tls1.3")
    );
}

#[test]
fn client_certificates_have_four_modes() {
    let auth = |mode: &str| {
        let yaml = format!("clientcas: [/ca], clientauth: {mode}");
        with(&yaml).unwrap().0.clients.unwrap().auth
    };
    assert_eq!(with("").unwrap().0.clients, None);
    assert_eq!(auth("''"), ClientAuth::RequireAndVerify);
    assert_eq!(auth("request-client-cert"), ClientAuth::Request);
    assert_eq!(auth("require-any-client-cert"), ClientAuth::RequireAny);
    assert_eq!(
        auth("verify-client-cert-if-given"),
        ClientAuth::VerifyIfGiven
    );
    assert_eq!(
        auth("require-and-verify-client-cert"),
        ClientAuth::RequireAndVerify
    );
    let reported = with("clientcas: [/ca], clientauth: require-any-client-certs").unwrap_err();
    assert!(
        reported.ends_with("did you mean require-any-client-cert?"),
        "{reported}"
    );
}

#[test]
fn verifying_clients_needs_clientcas() {
    let reported = with("clientauth: require-and-verify-client-cert").unwrap_err();
    let expected = "http.tls.clientauth (line 4): no client certificate would be requested; write clientcas, too";
    assert_eq!(reported, expected);
    let (tls, warnings) = with("clientauth: request-client-cert").unwrap();
    assert_eq!(tls.clients, None);
    assert_eq!(
        warnings,
        ["http.tls.clientauth (line 4): has no effect without clientcas"]
    );
}

#[test]
fn only_cipher_suites_of_tls_1_2_can_be_chosen() {
    assert_eq!(with("").unwrap().0.cipher_suites, SUITES);
    let chosen = |names: &str| with(&format!("ciphersuites: [{names}]")).unwrap();
    let (tls, warnings) = chosen("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, TLS_AES_128_GCM_SHA256");
    let expected = vec!["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"];
    assert_eq!((tls.cipher_suites, warnings), (expected, Vec::new()));
    let (tls, warnings) = chosen("TLS_RSA_WITH_AES_128_CBC_SHA");
    assert!(tls.cipher_suites.is_empty());
    let expected =
        "http.tls.ciphersuites (line 4): too weak and not supported: TLS_RSA_WITH_AES_128_CBC_SHA";
    assert_eq!(warnings, [expected]);
}

#[test]
fn an_unknown_cipher_suite_is_a_mistake_with_a_suggestion() {
    let reported = with("ciphersuites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA265]").unwrap_err();
    let expected = "http.tls.ciphersuites[0] (line 4): \"TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA265\" is not a cipher \
                    suite; did you mean TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256?";
    assert_eq!(reported, expected);
}

#[test]
fn cipher_suites_with_tls_1_3_cause_a_warning() {
    let (_, warnings) =
        with("minimumtls: tls1.3, ciphersuites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]").unwrap();
    assert_eq!(
        warnings,
        ["http.tls.ciphersuites (line 4): has no effect on TLS 1.3"]
    );
}

#[test]
fn cipher_suites_have_the_names_of_go() {
    let chosen = |name: &str| with(&format!("ciphersuites: [{name}]")).unwrap().0;
    for suite in SUITES {
        assert_eq!(chosen(suite).cipher_suites, [*suite]);
    }
    let suites = chosen("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305").cipher_suites;
    assert_eq!(suites, ["TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"]);
}
