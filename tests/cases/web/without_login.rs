//! A registry with a configuration file and without `auth`, whose only login may be that of a proxy.

use roadstead_tests::{Gateway, Image, Options, Registry};

use super::assert_in_order;

#[test]
fn every_address_of_the_web_ui_is_refused_with_the_setting_and_the_variable() {
    let registry = Registry::roadstead(Options::default().default_web_ui());
    let image = Image::new(1).build();
    registry.repository("app").push("v1", &image);
    let gateway = Gateway::open(&[registry.addr()], "");
    gateway.wait_until(registry.addr(), "up");

    let download = format!("/ui/-/download/app@{}", image.root().digest);
    for client in [registry.client(), gateway.client()] {
        for (method, path) in [
            ("GET", "/ui"),
            ("GET", "/ui/"),
            ("GET", "/ui/app:v1"),
            ("GET", "/ui/-/status"),
            ("GET", "/ui/-/style.css"),
            ("GET", "/ui/-/manual/index.md"),
            ("GET", download.as_str()),
            ("POST", "/ui/-/restore"),
            ("POST", "/ui/-/delete"),
        ] {
            let refusal = client.call(method, path).send().expect_status(403);
            assert_in_order(&refusal, &["ui.enabled: true", "REGISTRY_UI_ENABLED=true"]);
        }
        client.get("/v2/app/manifests/v1").expect_status(200);
    }
    assert!(registry.log().contains("the web UI is off"));
}

#[test]
fn the_setting_or_the_variable_turns_the_web_ui_on_for_all_visitors() {
    let by_default = Options::default().default_web_ui();
    for options in [
        by_default.clone().yaml("ui: {enabled: true}"),
        by_default.env("REGISTRY_UI_ENABLED", "true"),
    ] {
        let registry = Registry::roadstead(options);
        let client = registry.client();
        client.get("/ui/").expect_status(200);

        let proxied = client.call("GET", "/ui/");
        let proxied = proxied.header("x-forwarded-for", "192.0.2.7");
        proxied.send().expect_status(200);
    }
}
