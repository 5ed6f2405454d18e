//! The content of the pages.

use roadstead_tests::{Client, Image, Options, Registry};
use serde_json::json;

use super::assert_in_order;

const INJECTED: &str = "<script>alert(1)</script>\"'><img src=x>";

fn registry() -> Registry {
    Registry::roadstead(Options::default())
}

#[test]
fn an_empty_registry_shows_how_to_push() {
    let registry = registry();
    let page = registry.client().get("/ui/").expect_status(200);
    let push = format!("docker push {}/alpine", registry.addr());
    assert_in_order(&page, &["<h1>Repositories</h1>", &push]);
    assert_eq!(
        page.header("content-type"),
        Some("text/html; charset=utf-8")
    );
    let policy = page.expect_header("content-security-policy");
    assert!(policy.starts_with("default-src 'none'"), "{policy}");
    assert!(!policy.contains("unsafe"), "{policy}");

    let root = registry.client().get("/").expect_status(200);
    assert!(root.body.is_empty(), "for load balancers");
    let short = registry.client().get("/ui").expect_status(303);
    assert_eq!(short.location(), "/ui/");
    registry.client().get("/ui/nothing/here").expect_status(404);
    registry.client().get("/ui/A&B").expect_status(404);
}

#[test]
fn every_file_that_a_page_names_is_served() {
    let registry = registry();
    let page = registry.client().get("/ui/").expect_status(200).text();
    let mut files = 0;
    for part in page.split("=\"/ui/-/").skip(1) {
        let (path, _) = part.split_once('"').expect("a value");
        if !path.contains('?') {
            continue;
        }
        let file = registry.client().get(&format!("/ui/-/{path}"));
        let file = file.expect_status(200);
        assert!(file.expect_header("cache-control").contains("immutable"));
        files += 1;
    }
    assert_eq!(files, 3, "style, script and icon");
    let other_release = registry.client().get("/ui/-/style.css?v=0");
    assert_eq!(other_release.header("cache-control"), Some("no-cache"));
}

#[test]
fn repositories_are_a_tree_and_can_be_searched() {
    let registry = registry();
    let image = Image::new(1).layers(1).layer_size(100).build();
    for name in [
        "hello",
        "shop/api",
        "shop/web",
        "shop/jobs/mailer",
        "tools/api",
    ] {
        registry.repository(name).push("v1", &image);
    }
    let client = registry.client();
    assert_in_order(
        &client.get("/ui/").expect_status(200),
        &[
            "href=\"/ui/hello\"",
            "href=\"/ui/shop/\"",
            "href=\"/ui/shop/api\">api<",
            "href=\"/ui/shop/jobs/\"",
            "href=\"/ui/shop/jobs/mailer\"",
            "href=\"/ui/tools/\"",
        ],
    );
    let shop = client.get("/ui/shop/").expect_status(200);
    assert_in_order(&shop, &["/ui/shop/api\"", "/ui/shop/jobs/mailer\""]);
    assert!(!shop.text().contains("tools"), "{}", shop.text());
    assert_eq!(
        client.get("/ui/shop").expect_status(303).location(),
        "/ui/shop/"
    );

    let found = client.get("/ui/?q=API").expect_status(200);
    assert_in_order(&found, &["/ui/shop/api\"", "/ui/tools/api\""]);
    assert!(!found.text().contains("/ui/shop/web"), "{}", found.text());
    let none = client.get("/ui/?q=%3Cb%3Enone").expect_status(200);
    assert_in_order(&none, &["Search for “&#60;b&#62;none”", "No repository"]);
}

/// More repositories than fit on a page: one level at a time, each namespace once.
#[test]
fn a_large_registry_is_shown_level_by_level() {
    let registry = registry();
    let image = Image::new(1).layers(1).layer_size(100).build();
    for number in 0..60 {
        for team in ["a", "b"] {
            let name = format!("{team}/repository-{number:02}");
            registry.repository(&name).push("v1", &image);
        }
    }
    for number in 0..100 {
        let name = format!("single-{number:03}");
        registry.repository(&name).push("v1", &image);
    }
    let client = registry.client();
    let first = client.get("/ui/").expect_status(200);
    assert_in_order(
        &first,
        &[
            "/ui/a/\"",
            "10+ repositories",
            "/ui/b/\"",
            "10+",
            "/ui/single-097\"",
            "rel=\"next\"",
        ],
    );
    assert!(!first.text().contains("repository-00"), "{}", first.text());
    let second = client.get(&next(&first.text())).expect_status(200);
    assert_in_order(&second, &["/ui/single-098\"", "/ui/single-099\""]);
    assert!(!second.text().contains("rel=\"next\""));
    assert_in_order(&client.get("/ui/b/"), &["repository-00<", "repository-59<"]);
}

fn next(page: &str) -> String {
    let (_, rest) = page
        .split_once("rel=\"next\" href=\"")
        .expect("a next page");
    let (query, _) = rest.split_once('"').expect("a value");
    format!("/ui/{}", query.replace("&#38;", "&"))
}

#[test]
fn many_images_are_shown_in_pages() {
    let registry = registry();
    let repository = registry.repository("many");
    for number in 0..110 {
        let image = Image::new(number).layers(0).build();
        repository.push(&format!("v{number:03}"), &image);
    }
    let client = registry.client();
    let first = client.get("/ui/many?order=version").expect_status(200);
    let next = "?order=version&#38;from=100";
    assert_in_order(&first, &["1–100 of 110 images", ":v109\"", ":v010\"", next]);
    assert!(!first.text().contains(":v009\""));
    let second = client.get("/ui/many?from=100").expect_status(200);
    assert_in_order(
        &second,
        &["101–110 of 110 images", ":v009\"", ":v000\"", "Newer"],
    );
    assert_in_order(
        &client.get("/ui/many?from=1000"),
        &["110 images", "on this page"],
    );
}

#[test]
fn very_many_tags_are_shown_by_name_until_their_times_are_known() {
    let registry = registry();
    let (client, repository) = (registry.client(), registry.repository("many"));
    let image = Image::new(1).layers(1).layer_size(100).build();
    repository.push("a", &image);
    let tags = "docker/registry/v2/repositories/many/_manifests/tags";
    // Links cost the disk far less than directories.
    for number in 0..10_000 {
        let tag = registry.root().join(format!("{tags}/v{number:05}"));
        std::os::unix::fs::symlink("a", tag).expect("a link");
    }
    let first = client.get("/ui/many").expect_status(200);
    let by_name = [
        "Tags by name",
        "not known yet",
        "newest first",
        ":v00098\"",
        "+92 more",
        "Next page",
    ];
    assert_in_order(&first, &by_name);
    assert_in_order(
        &client.get("/ui/many?after=v00098"),
        &["Tags by name", ":v00198\""],
    );

    let shows = |text: &str| {
        // A list is kept for twenty times as long as reading it took.
        let within = std::time::Duration::from_mins(10);
        roadstead_tests::wait_for(text, within, || {
            Some(client.get("/ui/many")).filter(|page| page.text().contains(text))
        })
    };
    assert_in_order(
        &shows("1 image, 10,001 tags"),
        &["later pushes", ":v09999\""],
    );
    repository.push("new", &image);
    assert_in_order(&client.get("/ui/many"), &["1 image, 10,00", "later pushes"]);
    shows("1 image, 10,002 tags");
    assert_in_order(&client.get("/ui/many?tag=new"), &[":new\"", "+10001 more"]);
}

#[test]
fn an_image_shows_its_layers_labels_annotations_and_referrers() {
    let registry = registry();
    let repository = registry.repository("shop/api");
    let image = Image::new(7)
        .annotation("home", "https://example.com/shop?a=b")
        .annotation("unsafe", "javascript:alert(1)")
        .annotation(INJECTED, INJECTED)
        .build();
    repository.push("v1", &image);
    let signature = Image::new(8)
        .artifact_type("application/vnd.example.signature")
        .subject(image.root())
        .build();
    repository.push(&signature.root().digest.to_string(), &signature);
    let page = registry.client().get("/ui/shop/api:v1").expect_status(200);
    let digest = image.root().digest.to_string();
    let referrer = format!("/ui/shop/api@{}\"", signature.root().digest);
    let pull = format!(
        "podman pull --tls-verify=false {}/shop/api:v1<",
        registry.addr()
    );
    assert_in_order(
        &page,
        &[
            &pull,
            "ctr images pull",
            "linux/amd64",
            &digest,
            &referrer,
            "layer 0",
            "layer 1",
        ],
    );
    assert_in_order(&page, &["Labels", "seed", "7", "Annotations"]);
    let text = page.text();
    assert!(!text.contains("<script>alert"), "{text}");
    assert!(!text.contains("<img"), "{text}");
    assert!(!text.contains("href=\"javascript"), "{text}");
    assert!(
        text.contains("href=\"https://example.com/shop?a=b\" rel=\"nofollow noopener noreferrer\"")
    );

    let by_digest = registry.client().get(&format!("/ui/shop/api@{digest}"));
    assert_in_order(&by_digest.expect_status(200), &["docker pull", &digest]);
    let attached = format!("/ui/shop/api@{}", signature.root().digest);
    let attached = registry.client().get(&attached).expect_status(200);
    assert_in_order(
        &attached,
        &["Attached to", &digest, "oras cp --to-oci-layout"],
    );
    registry.client().get("/ui/shop/api:v2").expect_status(404);
}

#[test]
fn a_helm_chart_shows_the_command_of_helm() {
    let registry = registry();
    let repository = registry.repository("charts/shop");
    let config = roadstead_tests::Document::new(
        "application/vnd.cncf.helm.config.v1+json",
        r#"{"name":"shop"}"#,
    );
    repository
        .push_blob(&config.bytes, &config.digest)
        .expect_status(201);
    let manifest = json!({"schemaVersion": 2, "config": config.descriptor(), "layers": []});
    let media_type = "application/vnd.oci.image.manifest.v1+json";
    let manifest = roadstead_tests::Document::new(media_type, manifest.to_string());
    repository
        .push_manifest("1.0.0_b", &manifest)
        .expect_status(201);
    let page = registry
        .client()
        .get("/ui/charts/shop:1.0.0_b")
        .expect_status(200);
    let pull = format!(
        "helm pull oci://{}/charts/shop --version 1.0.0+b --plain-http",
        registry.addr()
    );
    assert_in_order(&page, &[&pull]);
    assert!(!page.text().contains("docker pull"), "{}", page.text());
}

#[test]
fn the_host_of_the_commands_is_that_of_the_visitor() {
    let image = Image::new(1).layers(1).layer_size(100).build();
    let registry = registry();
    registry.repository("a").push("v1", &image);
    let named = |client: &Client, path: &str| {
        client
            .call("GET", path)
            .header("host", "hub.example")
            .send()
    };
    let page = named(&registry.client(), "/ui/a:v1").expect_status(200);
    assert_in_order(&page, &["docker pull hub.example/a:v1<"]);

    // The test's file ends within `http`.
    let options = Options::default().yaml("  host: https://registry.example\n  prefix: /images/");
    let registry = Registry::roadstead(options);
    let page = named(&registry.client(), "/images/ui/").expect_status(200);
    assert_in_order(
        &page,
        &[
            "href=\"/images/ui/\"",
            "docker push registry.example/alpine<",
        ],
    );
    registry.client().get("/ui/").expect_status(404);
}

#[test]
fn the_page_can_be_turned_off() {
    let registry = Registry::roadstead(Options::default().yaml("ui: {enabled: false}"));
    registry.client().get("/ui/").expect_status(404);
    registry.client().get("/ui/-/style.css").expect_status(404);
    registry.client().get("/v2/").expect_status(200);
}
