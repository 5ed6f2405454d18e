//! The page behind a proxy that removes a prefix, or passes on its own credentials.

use roadstead_tests::proxy::Proxy;
use roadstead_tests::tools::curl;
use roadstead_tests::{Options, Registry};

use super::{Guarded, Visitor, assert_in_order, token_in};

#[test]
fn links_keep_the_prefix_that_a_trusted_proxy_has_removed() {
    let start = |yaml: &str| {
        Registry::roadstead(
            Options::default()
                .yaml(yaml)
                .env("REGISTRY_UI_ENABLED", "true"),
        )
    };
    let get = |registry: &Registry, path: &str, prefix: &str| {
        let client = registry.client();
        client
            .call("GET", path)
            .header("x-forwarded-prefix", prefix)
            .send()
    };
    let registry = start("");
    for (prefix, location) in [
        ("/registry/", "/registry/ui/"),
        ("/a/b", "/a/b/ui/"),
        ("/", "/ui/"),
        ("/ui", "/ui/"),
        ("//other.example", "/ui/"),
        ("/a/..", "/ui/"),
        ("/a;b", "/ui/"),
    ] {
        assert_eq!(
            get(&registry, "/ui", prefix).location(),
            location,
            "{prefix}"
        );
    }
    let page = get(&registry, "/ui/", "/registry");
    assert_in_order(
        &page,
        &["\"/registry/ui/-/style.css", "\"/registry/ui/-/status\""],
    );
    assert!(!page.text().contains("\"/ui/"), "{}", page.text());
    let wary = start("proxies: {trusted: [192.0.2.0/24]}");
    assert_eq!(get(&wary, "/ui", "/registry").location(), "/ui/");
}

#[test]
fn a_session_counts_before_the_credentials_of_a_proxy() {
    let guarded = Guarded::start();
    let ann = Visitor::log_in(guarded.registry.client(), "ann", "secret");
    let get = |path: &str, cookie: &str| {
        let call = ann.client.call("GET", path).header("cookie", cookie);
        call.header("authorization", "Basic cHJveHk6b3RoZXI=")
            .send()
    };
    assert_in_order(
        &get("/ui/", &ann.cookie).expect_status(200),
        &[">ann</span>"],
    );
    get("/ui/-/login", "").expect_status(200);
    assert!(!guarded.registry.log().contains("login-refused"));
    assert_in_order(
        &get("/ui/", "").expect_status(401),
        &["Authorization header", "/ui/-/login"],
    );
}

#[test]
fn behind_nginx_with_the_lines_of_the_manual_a_visitor_logs_in_and_browses() {
    let manual = include_str!("../../../docs/web-ui.md");
    let (_, block) = manual.split_once("```nginx").expect("a sample");
    let (location, _) = block.split_once("```").expect("its end");
    let guarded = Guarded::start();
    super::access::push(&guarded, &["shop/a"]);
    let location = location.replace("http://registry/", "http://UPSTREAM/");
    let proxy = Proxy::nginx(guarded.registry.addr(), &location);
    let home = roadstead_tests::scratch();
    let (certificate, jar) = (proxy.certificate(), home.path().join("cookies"));
    let [certificate, jar] = [&certificate, &jar].map(|it| it.to_str().expect("text"));
    let visit = |path: &str, more: &[&str]| {
        let url = format!("{}{path}", proxy.url());
        let usual = ["--cacert", certificate, "-b", jar, "-c", jar, "-L", &url];
        let visited = curl(&[&usual[..], more].concat());
        visited.answer.expect_status(200)
    };
    let login = visit("/registry/ui/shop/a", &[]);
    assert_in_order(&login, &["action=\"/registry/ui/-/login\""]);
    let form = format!(
        "token={}&user=ann&password=secret&then=/shop/a",
        token_in(&login)
    );
    let origin = format!("Origin: {}", proxy.url());
    let page = visit("/registry/ui/-/login", &["-H", &origin, "-d", &form]);
    let pull = format!("docker pull {}/shop/a:v1<", proxy.addr());
    assert_in_order(&page, &[">ann</span>", &pull, "\"/registry/ui/shop/a:v1\""]);
    assert!(!page.text().contains("\"/ui/"), "{}", page.text());
    visit("/registry/ui/-/style.css", &[]);
}
