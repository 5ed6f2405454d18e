//! A store behind TLS, with a certificate that this machine does not trust.

use roadstead_tests::proxy::Proxy;
use roadstead_tests::{Image, Options, Registry, Seaweed, seaweed};

use super::starts::refused;

#[test]
fn the_aws_variable_for_a_private_authority_is_used() {
    let seaweed = Seaweed::start();
    let location = "proxy_pass http://UPSTREAM; proxy_set_header Host $http_host;";
    let proxy = Proxy::nginx(seaweed.addr(), location);
    let plain = seaweed::storage(&proxy.addr().to_string(), "trust");
    let output = refused(&plain).printed();
    assert!(
        output.contains("write https:// before the address"),
        "{output}"
    );
    let storage = plain.replace("http://", "https://");
    let output = refused(&storage).printed();
    assert!(output.contains("AWS_CA_BUNDLE"), "{output}");
    let options = Options::default().storage(storage);
    let bundle = proxy.certificate().display().to_string();
    let registry = Registry::roadstead(options.env("AWS_CA_BUNDLE", &bundle));
    let image = Image::new(1).layers(1).build();
    registry.repository("app").push("v1", &image);
    registry.repository("app").assert_serves("v1", &image);
}
