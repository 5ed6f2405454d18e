//! The history of tags.

use super::access::push;
use super::{Guarded, Visitor, assert_in_order};

#[test]
fn only_those_who_push_see_the_actors_in_a_history() {
    let guarded = Guarded::start();
    push(&guarded, &["shop/a", "secret/a"]);
    let [ann, bob] =
        ["ann", "bob"].map(|it| Visitor::log_in(guarded.registry.client(), it, "secret"));
    for path in [
        "/ui/shop/a:v1",
        "/ui/-/history/shop/a",
        "/ui/-/history/shop/a:v1",
        "/ui/shop/a?show=history",
    ] {
        assert_in_order(&ann.get(path), &["ushed by", "<bdi>ann</bdi>"]);
        assert!(!bob.get(path).expect_status(200).text().contains(">ann<"));
    }
    bob.get("/ui/-/history/secret/a").expect_status(404);
    bob.get("/ui/secret/a?show=history").expect_status(404);
    assert_in_order(&ann.get("/ui/shop/gone"), &["?show=history"]);
}
