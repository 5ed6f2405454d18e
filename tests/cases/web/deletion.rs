//! Deleting tags and repositories on the page.

use roadstead_tests::{Answer, Content, Image, Options, Registry};

use super::{Guarded, Visitor, assert_in_order, between};

fn image(seed: u64) -> Content {
    Image::new(seed).layers(1).layer_size(100).build()
}

fn selected(tag: &str, image: &Content) -> String {
    format!("{tag}@{}", image.root().digest)
}

#[test]
fn selected_tags_are_named_and_then_deleted() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("shop/api");
    let (old, new) = (image(1), image(2));
    for tag in ["v1", "v2", "latest"] {
        repository.push(tag, &old);
    }
    let visitor = Visitor::anonymous(registry.client());
    let page = visitor.get("/ui/shop/api").expect_status(200);
    assert_in_order(&page, &["name=\"image\"", "Delete selected"]);
    let digest = old.root().digest.to_string();
    let row = [
        ("name", "shop/api"),
        ("what", "tags"),
        ("image", &digest),
        ("filter", "v"),
    ];
    let of_row = visitor.submit(&page, "/ui/-/delete", &row);
    assert_in_order(&of_row, &["Delete 2 tags", &selected("v2", &old)]);

    // With each tag unticked, a confirmation must not fall back on those of the row.
    let unticked = [&row[..], &[("sure", "yes")]].concat();
    let refused = visitor.submit(&of_row, "/ui/-/delete", &unticked);
    assert_in_order(&refused.expect_status(400), &["is selected"]);

    let (v1, v2) = (selected("v1", &old), selected("v2", &old));
    let mut fields = vec![
        ("name", "shop/api"),
        ("what", "tags"),
        ("tag", &v1),
        ("tag", &v2),
    ];
    let question = visitor.submit(&page, "/ui/-/delete", &fields);
    let question = question.expect_status(200);
    assert_in_order(
        &question,
        &["Delete 2 tags of shop/api?", "v1<", "v2<", "Cancel"],
    );
    assert_eq!(repository.tags().len(), 3, "nothing is deleted yet");

    // A push in the meantime counts: the page named another image.
    repository.push("v2", &new);
    fields.push(("sure", "yes"));
    let answer = visitor
        .submit(&question, "/ui/-/delete", &fields)
        .expect_status(200);
    assert_in_order(
        &answer,
        &["Deleted 1 tag", "v1", "Not deleted", "v2", "another image"],
    );
    assert_eq!(repository.tags(), ["latest", "v2"]);
    repository.assert_serves("latest", &old);
    repository.assert_serves("v2", &new);

    let nothing = [("name", "shop/api"), ("what", "tags")];
    let refused = visitor.submit(&page, "/ui/-/delete", &nothing);
    assert_in_order(&refused.expect_status(400), &["is selected"]);
}

#[test]
fn a_repository_is_deleted_with_all_its_content() {
    let registry = Registry::roadstead(Options::default());
    let (repository, other) = (
        registry.repository("shop/api"),
        registry.repository("shop/web"),
    );
    let (one, two) = (image(1), image(2));
    for tag in ["v1", "v2"] {
        repository.push(tag, &one);
    }
    repository.push(&two.root().digest.to_string(), &two);
    other.push("v1", &one);
    let visitor = Visitor::anonymous(registry.client());
    let page = visitor.get("/ui/shop/api").expect_status(200);
    let mut fields = vec![("name", "shop/api"), ("what", "repository")];
    let question = visitor.submit(&page, "/ui/-/delete", &fields);
    let question = question.expect_status(200);
    assert_in_order(&question, &["Delete shop/api?", "2 tags", "v2<", "v1<"]);
    fields.push(("sure", "yes"));
    let answer = visitor.submit(&question, "/ui/-/delete", &fields);
    assert_in_order(&answer.expect_status(200), &["Deleted shop/api"]);

    assert_eq!(registry.client().catalog(), ["shop/web"]);
    for reference in ["v1".to_owned(), two.root().digest.to_string()] {
        repository.manifest(&reference).expect_status(404);
    }
    other.assert_serves("v1", &one);
    repository.push("v3", &two);
    repository.assert_serves("v3", &two);
    assert_eq!(registry.client().catalog(), ["shop/api", "shop/web"]);
}

#[test]
fn deletion_is_offered_only_where_it_is_allowed() {
    let off = Options::default().env("REGISTRY_STORAGE_DELETE_ENABLED", "false");
    let registry = Registry::roadstead(off);
    registry.repository("shop/api").push("v1", &image(1));
    let visitor = Visitor::anonymous(registry.client());
    let page = visitor.get("/ui/shop/api").expect_status(200);
    assert!(!page.text().contains("Delete"), "{}", page.text());
    let fields = [
        ("name", "shop/api"),
        ("what", "repository"),
        ("sure", "yes"),
    ];
    visitor
        .submit(&page, "/ui/-/delete", &fields)
        .expect_status(400);
    assert_eq!(registry.client().catalog(), ["shop/api"]);

    let guarded = Guarded::start();
    let bob = Visitor::log_in(guarded.registry.client(), "bob", "secret");
    let page = bob.get("/ui/").expect_status(200);
    bob.submit(&page, "/ui/-/delete", &fields)
        .expect_status(400);
    let anonymous = Visitor::anonymous(guarded.registry.client());
    let login = anonymous.get("/ui/-/login").expect_status(200);
    anonymous
        .submit(&login, "/ui/-/delete", &fields)
        .expect_status(303);
}

#[test]
fn a_repository_stays_if_it_has_changed_since_the_question() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("shop/api");
    repository.push("v1", &image(1));
    let visitor = Visitor::anonymous(registry.client());
    let page = visitor.get("/ui/shop/api").expect_status(200);
    let fields = [("name", "shop/api"), ("what", "repository")];
    let confirm = |question: &Answer| {
        let named = between(question, "name=\"named\" value=\"", '"');
        let sure = [fields, [("sure", "yes"), ("named", &named)]].concat();
        visitor.submit(question, "/ui/-/delete", &sure)
    };
    let question = visitor.submit(&page, "/ui/-/delete", &fields);
    repository.push("v2", &image(2));
    let again = confirm(&question);
    assert_in_order(&again, &["Nothing was deleted", "2 tags", "v2<"]);
    assert_eq!(repository.tags(), ["v1", "v2"]);
    assert_in_order(&confirm(&again), &["Deleted shop/api"]);
}

#[test]
fn immutable_tags_are_named_in_the_question_or_refused() {
    let immutable = "immutable: [{repositories: [shop/**], tags: ['v*']},
  {repositories: [shop/web], tags: ['v*'], deletable: false}]";
    let registry = Registry::roadstead(Options::default().yaml(immutable));
    let release = image(1);
    for name in ["shop/api", "shop/web"] {
        for tag in ["latest", "v1"] {
            registry.repository(name).push(tag, &release);
        }
    }
    let visitor = Visitor::anonymous(registry.client());
    let page = visitor.get("/ui/shop/api").expect_status(200);
    let tags = ["latest", "v1"].map(|tag| selected(tag, &release));
    for what in ["tags", "repository"] {
        let submit = |name: &str, sure: &str| {
            let fields = [
                ("name", name),
                ("what", what),
                ("sure", sure),
                ("tag", &tags[0]),
                ("tag", &tags[1]),
            ];
            visitor.submit(&page, "/ui/-/delete", &fields)
        };
        let question = submit("shop/api", "").expect_status(200);
        assert_in_order(&question, &["v1 is immutable", "v1 <", "immutable<"]);
        for sure in ["", "yes"] {
            let refused = submit("shop/web", sure).expect_status(403);
            assert_in_order(
                &refused,
                &["Nothing was deleted", "tag v1 of shop/web is immutable"],
            );
        }
    }
    assert_eq!(registry.repository("shop/web").tags(), ["latest", "v1"]);
}

#[test]
fn undo_restores_exactly_its_deletion() {
    let registry = Registry::roadstead(Options::default());
    let (repository, one) = (registry.repository("shop/api"), image(1));
    for tag in ["earlier", "v1", "v2"] {
        repository.push(tag, &one);
    }
    repository.delete_manifest("earlier").expect_status(202);
    let visitor = Visitor::anonymous(registry.client());
    let (tag, digest) = (selected("v1", &one), one.root().digest.to_string());
    for what in ["tags", "images", "repository"] {
        let page = visitor.get("/ui/shop/api").expect_status(200);
        let field = |page: &Answer, name| between(page, &format!("name=\"{name}\" value=\""), '"');
        let fields = [
            ("name", "shop/api"),
            ("what", what),
            ("tag", &tag),
            ("image", &digest),
        ];
        let question = visitor.submit(&page, "/ui/-/delete", &fields);
        let named = field(&question, if what == "tags" { "name" } else { "named" });
        let sure = [&fields[..], &[("sure", "yes"), ("named", &named)]].concat();
        let answer = visitor.submit(&question, "/ui/-/delete", &sure);
        repository.manifest("v1").expect_status(404);
        if what == "repository" {
            repository.push("v2", &image(2));
        }
        let restored = visitor.press(&answer, ">Undo");
        if what == "repository" {
            assert_in_order(&restored.expect_status(200), &[">v2<", "pushed again"]);
        } else {
            restored.expect_status(303);
        }
        assert_eq!(repository.tags(), ["v1", "v2"]);
        repository.assert_serves("v1", &one);
    }
    repository.assert_serves("v2", &image(2));

    let history = visitor.get("/ui/-/history/shop/api:v2").expect_status(200);
    assert_in_order(&history, &["/ui/-/restore", &digest, "Restore"]);
    let fields = [("name", "shop/api"), ("tag", "v2"), ("digest", &digest)];
    let question = visitor
        .submit(&history, "/ui/-/restore", &fields)
        .expect_status(200);
    let present = image(2).root().digest.to_string();
    assert_in_order(&question, &["Set v2 back to", &present, &digest]);
    repository.assert_serves("v2", &image(2));

    let sure = [&fields[..], &[("replaces", &present)]].concat();
    visitor
        .submit(&question, "/ui/-/restore", &sure)
        .expect_status(303);
    repository.assert_serves("v2", &one);

    let guarded = Guarded::start();
    let bob = Visitor::log_in(guarded.registry.client(), "bob", "secret");
    bob.submit(&bob.get("/ui/"), "/ui/-/restore", &fields)
        .expect_status(403);
}
