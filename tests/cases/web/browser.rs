//! The page in a real browser: its script, its style and its policy.

use roadstead_tests::gateway::unused_address;
use roadstead_tests::oidc::CLIENT_SECRET;
use roadstead_tests::{Browser, Gateway, Image, OidcProvider, Options, Registry, wait_until};

use super::tokens::pull_and_push;
use crate::auth::access_tokens::status;
use crate::cluster::nodes::{Cluster, DEADLINE};

/// The phone with the narrowest common screen, an ordinary phone, and an ordinary window.
const SCREENS: [(u32, u32); 3] = [(360, 740), (390, 844), (1280, 800)];

/// The text of each box whose content is too wide. Most of them clip it, so the page's own width does not show that.
const OVERFLOWING: &str =
    "[...document.querySelectorAll('.list, .card, .selection, .settings, .commands')]
    .filter(box => box.scrollWidth > box.clientWidth + 1).map(box => box.innerText).join()";

/// Checks that the page needs no scrolling to the side, and clips nothing.
#[track_caller]
fn assert_fits(browser: &mut Browser) {
    let path = browser.evaluate("location.pathname");
    for (width, height) in SCREENS {
        browser.resize(width, height);
        // Not compared with `innerWidth`, which grows with the content on a phone.
        let needed = browser.evaluate("document.documentElement.scrollWidth");
        let needed = needed.as_u64().expect("a width");
        assert!(
            needed <= u64::from(width),
            "{path} needs {needed} of {width}"
        );
        assert_eq!(browser.evaluate(OVERFLOWING), "", "{path} at {width}");
    }
}

#[test]
fn each_page_fits_a_phone_with_long_names_and_tags() {
    let shared = roadstead_tests::scratch();
    let installed = shared.path().join("doc/roadstead");
    std::fs::create_dir_all(&installed).expect("a directory");
    let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs");
    std::os::unix::fs::symlink(manual, installed.join("docs")).expect("a link");
    let rules = "retention: {interval: 0, rules: [{repositories: [shop/**], tags: [v*], keep: {always: true}}, {repositories: [shop/**], tags: ['*'], keep: {pushedwithin: 1ms}}]}";
    let options = Options::default().env("XDG_DATA_DIRS", &shared.path().to_string_lossy());
    let registry = Registry::roadstead(options.yaml(rules));
    let url = |path: &str| format!("{}/ui/{path}", registry.url());

    // The names have no hyphens, at which a browser would break the line by itself.
    let namespace = format!("shop/{}/", "n".repeat(100));
    let name = format!("{namespace}{}", "r".repeat(100));
    let tag = "t".repeat(128);
    let image = format!("{name}:{tag}");
    let history = format!("-/history/{name}");
    let repository = registry.repository(&name);
    repository.push("v1", &Image::new(1).build());
    repository.push(&tag, &Image::new(2).build());
    repository.push(&tag, &Image::new(3).build());
    // Beside a tag that stays, the mark "due for removal" names a tag of up to 20 characters.
    repository.push(&"W".repeat(20), &Image::new(1).build());
    let nested = registry.repository(&format!("{name}/cache"));
    nested.push("v1", &Image::new(1).build());

    for (path, text) in [("/ui/-/retention", "Decided "), ("/ui/-/usage", "Counted ")] {
        wait_until("the page has its figures", DEADLINE, || {
            registry.client().get(path).text().contains(text)
        });
    }

    let mut browser = Browser::start();
    for path in [
        "",
        &namespace,
        &format!("?q={tag}"),
        &format!("{name}?show=untagged"),
        &format!("{name}?tag=x{tag}"),
        &format!("{name}:missing"),
        &format!("{history}:{tag}"),
        &format!("-/retention?removed={tag}"),
        "-/status",
        "-/replication",
        "-/manual/configuration.md",
        &format!("-/manual/index.md?find={tag}"),
        &format!("{name}@{}", Image::new(2).build().root().digest),
    ] {
        browser.open(&url(path));
        assert_fits(&mut browser);
    }

    // A table also fits if it leaves a tag only a few letters in each line.
    browser.open(&url(&history));
    browser.resize(390, 844);
    let tag_width = browser.evaluate("document.querySelector('.history tbody th').clientWidth");
    assert!(tag_width.as_u64().expect("a width") > 300, "{tag_width}");

    let mut click_through = |path: &str, buttons: &[&str]| {
        browser.open(&url(path));
        assert_fits(&mut browser);
        for button in buttons {
            browser.follow(button);
            assert_fits(&mut browser);
        }
    };
    click_through("-/retention", &["main form button"]);
    click_through(&history, &["button[name=digest]"]);
    click_through(&name, &["button[value=repository]"]);
    click_through(&image, &["button[value=images]"]);
    click_through(&image, &["button[value=tags]", "button.danger"]);
    click_through(&history, &[]);
    click_through("-/usage", &["button[name=forget]", "button.danger"]);
    click_through(&name, &["button[value=repository]", "button.danger"]);
    click_through("-/deleted", &[]);
    click_through("-/usage", &["main form button"]);

    browser.open(&url("-/manual/index.md?find=give+up+UNDO"));
    browser.follow("article a[href='web-ui.md']");
    let title = browser.evaluate("document.title");
    assert!(
        title
            .as_str()
            .is_some_and(|title| title.starts_with("Web UI ")),
        "{title}"
    );
}

#[test]
fn a_visitor_logs_in_selects_tags_and_deletes_them() {
    let home = roadstead_tests::scratch();
    let file = home.path().join("htpasswd");
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    std::fs::write(&file, format!("ann:{hash}\n")).expect("a file");
    let root = home.path().join("images");
    let image = Image::new(1)
        .annotation("long", &"<b>word</b>".repeat(50))
        .build();
    let open = Registry::roadstead(Options::default().root(&root));
    open.repository("shop/api").push("v1", &image);
    for tag in ["v2", "v3", "v4"] {
        open.repository("shop/api")
            .push(tag, &Image::new(2).build());
    }
    drop(open);
    let yaml = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}",
        file.display()
    );
    let registry = Registry::roadstead(Options::default().root(&root).yaml(&yaml));
    let url = |path: &str| format!("{}{path}", registry.url());

    let mut browser = Browser::start();
    browser.open(&url("/ui/shop/api"));
    wait_until("the first field has the focus", DEADLINE, || {
        browser.evaluate("document.activeElement.name") == "user"
    });
    assert_fits(&mut browser);
    browser.type_text("ann");
    browser.press_tab();
    browser.type_text("secret");
    browser.follow("form.card button");
    assert_eq!(browser.evaluate("location.pathname"), "/ui/shop/api");
    let cookie = browser.evaluate("document.cookie");
    assert_eq!(cookie, "", "scripts see no session");

    for path in ["/ui/", "/ui/shop/api", "/ui/shop/api:v1"] {
        browser.open(&url(path));
        assert_fits(&mut browser);
    }

    browser.open(&url("/ui/shop/api"));
    let button = "document.querySelector('.actions button')";
    assert_eq!(browser.evaluate(&format!("{button}.disabled")), true);
    browser.click("th.check input");
    browser.click("input[aria-label='Select v1']");
    let label = browser.evaluate(&format!("{button}.textContent"));
    assert_eq!(label, "Delete 1 selected…");
    browser.follow(".actions button");
    browser.click("input[value^='v3@']");
    browser.follow("button.danger");
    assert_eq!(
        browser.evaluate("document.querySelector('h1').textContent"),
        "Deleted 2 tags of shop/api"
    );
    browser.follow("main a");
    let rows = browser.evaluate("document.querySelectorAll('tbody tr').length");
    assert_eq!(rows, 2);

    let theme = "getComputedStyle(document.body).backgroundColor";
    let before = browser.evaluate(theme);
    browser.click("button.theme");
    assert_ne!(browser.evaluate(theme), before);
    browser.assert_no_problems();
}

#[test]
fn a_visitor_of_a_gateway_logs_in_at_the_provider_and_manages_a_token() {
    let (provider, home) = (OidcProvider::start(), roadstead_tests::scratch());
    let yaml = super::oidc::yaml(&provider, home.path());
    let mut cluster = Cluster::start(0);
    let nodes = [unused_address(), unused_address()];
    for node in nodes {
        let keys = format!("  advertise: '{node}'\nhttp:\n  addr: '{node}'\n{yaml}");
        cluster.add_with(&keys, None);
    }
    let health = "  health: {interval: 200ms, timeout: 30s, slowstart: 0}\n";
    let gateway = Gateway::start(&[], health, &cluster.found_by());
    for node in nodes {
        gateway.wait_until(node, "up");
    }
    let url = format!("http://{}", gateway.addr());
    provider.register(&url, CLIENT_SECRET);
    provider.set_user("ann", &["operators"]);

    let mut browser = Browser::start();
    let fill = |browser: &mut Browser, name: &str, text: &str| {
        browser.evaluate(&format!(
            "document.querySelector('input[name={name}]').focus()"
        ));
        browser.type_text(text);
    };
    browser.open(&format!("{url}/ui/-/tokens"));
    assert_fits(&mut browser);
    browser.follow("a.provider");
    fill(&mut browser, "user", "ann");
    browser.follow("button");
    assert_eq!(
        browser.evaluate("location.href"),
        format!("{url}/ui/-/tokens")
    );
    assert_eq!(browser.evaluate("document.cookie"), "");

    fill(&mut browser, "name", &"t".repeat(64));
    browser.follow(".new-token button");
    assert_fits(&mut browser);
    let secret = &copy_secret_without_clipboard(&mut browser);
    assert_eq!(pull_and_push(&url, secret, "shop/a"), [404, 403]);
    browser.follow("main a");
    assert_fits(&mut browser);
    browser.follow("button[name=revoke]");
    assert_fits(&mut browser);
    browser.follow("button[name=revoke]");
    wait_until("the token is refused", DEADLINE, || {
        status(&url, secret, "GET", "/v2/") == 401
    });

    let texts = [&gateway.addr().to_string(), "serving", "2 of 2"];
    wait_until("the status has the gateway", DEADLINE, || {
        browser.follow("nav a[href$=status]");
        let rows = browser.evaluate("document.querySelector('main').innerText");
        let mut rows = rows.as_str().expect("text").lines();
        rows.any(|row| texts.iter().all(|text| row.contains(text)))
    });
    assert_fits(&mut browser);
    browser.follow(".account button");
    assert_eq!(browser.evaluate("location.pathname"), "/ui/-/login");
    browser.assert_no_problems();
}

/// As over plain HTTP: the button selects the text.
fn copy_secret_without_clipboard(browser: &mut Browser) -> String {
    browser.evaluate("Object.defineProperty(navigator, 'clipboard', {value: undefined}); 0");
    browser.click("button.copy");
    let selected = browser.evaluate("getSelection().toString()");
    selected.as_str().expect("a token").to_owned()
}
