//! The search for references, tags and digests, and the numbers in the list of repositories.

use roadstead_tests::{Image, Options, Registry, Seaweed, wait_until};

use super::{Guarded, Visitor, assert_in_order};
use crate::cluster::nodes::DEADLINE;

/// The repositories and images that a search links to.
#[track_caller]
fn found(visitor: &Visitor, text: &str) -> Vec<String> {
    let page = visitor.get(&format!("/ui/?q={}", text.replace(' ', "+")));
    let page = page.expect_status(200).text();
    let links = page.split("<th scope=\"row\"><a href=\"/ui/").skip(1);
    links
        .filter_map(|rest| Some(rest.split_once('"')?.0.to_owned()))
        .collect()
}

#[test]
fn references_tags_and_digests_are_found() {
    let registry = Registry::roadstead(Options::default());
    let [one, other] = [1, 2].map(|seed| Image::new(seed).layers(1).layer_size(100).build());
    registry.repository("team/app").push("v1", &one);
    registry.repository("team/app-tools").push("V2", &other);
    registry.repository("web").push("v1", &other);
    let (visitor, host) = (Visitor::anonymous(registry.client()), registry.addr());
    let digest = &one.root().digest;
    let by_digest = format!("team/app@{digest}");
    let with_tag = [by_digest.as_str(), "team/app:v1"];
    for (text, expected) in [
        ("team/app:v1", &["team/app:v1"][..]),
        (&format!("docker pull {host}/team/app:v1"), &["team/app:v1"]),
        ("registry.example.com/team/app:v1", &["team/app:v1"]),
        (&format!("{host}/team/app"), &["team/app", "team/app-tools"]),
        (
            "docker run -v /a:/b -v c:/d h.io/team/app:v1",
            &["team/app:v1"],
        ),
        ("docker pull registry/team/app:v1", &["team/app:v1"]),
        (
            &format!("docker pull --platform linux/arm64 {host}/team/app:v1"),
            &["team/app:v1"],
        ),
        ("tools team", &["team/app-tools"]),
        ("web app", &[]),
        (one.config().digest.as_str(), &["team/app:v1"]),
        ("registry/web", &["web"]),
        ("registry/team/app:v9", &["team/app"]),
        ("registry/team/other:v1", &[]),
        ("v1", &["team/app:v1", "web:v1"]),
        ("app:V2", &["team/app-tools:V2"]),
        ("web:v9", &["web"]),
        (&digest.to_string(), &with_tag),
        (&digest.to_string().to_uppercase(), &with_tag),
        (&format!("{:.12}", digest.hex()), &with_tag),
        (&format!("{:.7}", digest.hex()), &[&by_digest]),
        (&format!("{host}/team/app:old@{digest}"), &with_tag),
        (":v9", &[]),
        ("@", &[]),
    ] {
        assert_eq!(found(&visitor, text), expected, "{text}");
    }

    let signature = format!("sha256-{}.sig", digest.hex());
    registry.repository("team/app").push(&signature, &other);
    let list = visitor.get("/ui/team/");
    assert_in_order(&list, &[">app<", "\"number\">1<", ">app-tools<"]);
}

#[test]
fn images_are_found_only_where_the_visitor_may_pull() {
    let guarded = Guarded::start();
    super::access::push(&guarded, &["secret/a", "shop/a"]);
    let digest = Image::new(1)
        .layers(1)
        .layer_size(100)
        .build()
        .root()
        .digest
        .clone();
    let bob = Visitor::log_in(guarded.registry.client(), "bob", "secret");
    assert_eq!(found(&bob, "v1"), ["shop/a:v1"]);
    assert_eq!(
        found(&bob, &digest.to_string()),
        [&format!("shop/a@{digest}"), "shop/a:v1"]
    );
    for hidden in ["secret/a:v1", "registry/secret/a:v1", "registry/secret/a"] {
        assert_eq!(found(&bob, hidden), [""; 0], "{hidden}");
    }
}

#[test]
fn a_repeated_search_in_a_bucket_remembers_the_names_and_still_finds_new_ones() {
    let seaweed = Seaweed::start();
    let registry = Registry::roadstead(Options::default().storage(seaweed.storage("searched")));
    let image = Image::new(1).layers(1).layer_size(100).build();
    for number in 0..51 {
        let name = format!("team/app{number}");
        registry.repository(&name).push("v1", &image);
    }
    let visitor = Visitor::anonymous(registry.client());
    let remember_names = || {
        wait_until("the names are remembered", DEADLINE, || {
            let page = visitor.get("/ui/?q=app7").text();
            page.contains("Only names were searched so far")
        });
    };

    remember_names();
    assert_eq!(found(&visitor, "app7"), ["team/app7"]);

    registry.repository("team/app77").push("app7", &image);
    let page = visitor.get("/ui/?q=app7").text();
    let is_outdated = page.contains("from the last minute") && !page.contains("team/app77");
    assert!(!is_outdated, "{page}");

    remember_names();
    let page = visitor.get("/ui/?q=app7");
    assert_in_order(&page, &["?q=app7", "after=%3A", "Search further"]);
    wait_until("the search goes on in the tags", DEADLINE, || {
        found(&visitor, "app7&after=%3A") == ["team/app77:app7"]
    });
}
