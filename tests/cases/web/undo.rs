//! Undo while the deletion is still running, and a restoration that outlasts its request.

use std::time::Duration;

use roadstead_tests::{
    Answer, Content, FaultProxy, Image, ProxyFault, Seaweed, seaweed, wait_for_work,
};

use super::{Visitor, assert_in_order, between, token_in};
use crate::cluster::nodes::Cluster;

/// With a bucket this slow, a deletion of the tags or images takes far longer than its page waits.
const SLOW: ProxyFault = ProxyFault::Late(Duration::from_millis(500));
const IMAGES: u64 = 10;
const TAGS_OF_EACH: u64 = 6;

const RESTORED_WITHIN: Duration = Duration::from_mins(2);

/// Two nodes, and a repository `app`.
struct Site {
    cluster: Cluster,
    proxy: FaultProxy,
    images: Vec<Content>,
    tags: Vec<String>,
    seaweed: Seaweed,
}

impl Site {
    fn start(root: &str) -> Self {
        let seaweed = Seaweed::start();
        let (proxy, mut cluster) = (FaultProxy::to(seaweed.addr()), Cluster::start(0));
        cluster.store_in(seaweed::storage(&proxy.addr().to_string(), root));
        cluster.add();
        cluster.add();

        let app = cluster.node(0).repository("app");
        let mut images = Vec::new();
        for seed in 0..IMAGES {
            let image = Image::new(seed).layers(1).layer_size(100).build();
            app.push(&format!("v{seed}-0"), &image);
            for number in 1..TAGS_OF_EACH {
                app.push_manifest(&format!("v{seed}-{number}"), image.root())
                    .expect_status(201);
            }
            images.push(image);
        }

        Self {
            tags: app.tags(),
            cluster,
            proxy,
            images,
            seaweed,
        }
    }

    fn visitor(&self, node: usize) -> Visitor {
        Visitor::anonymous(self.cluster.node(node).client())
    }

    /// Confirms a deletion at the first node, with the bucket in this state.
    fn delete(&self, what: &str, fault: ProxyFault) -> Answer {
        let visitor = self.visitor(0);
        let mut fields = vec![("name", "app"), ("what", what)];
        let digests = self.images.iter().map(|it| it.root().digest.as_str());
        fields.extend(digests.map(|digest| ("image", digest)));
        let question = visitor.submit(&visitor.get("/ui/app"), "/ui/-/delete", &fields);

        let named = between(&question, "name=\"named\" value=\"", '"');
        fields.push(("sure", "yes"));
        // A slow bucket changes the order of the tags that a repository's question names.
        if what == "images" {
            fields.push(("named", &named));
        }
        self.proxy.set(fault);
        visitor
            .submit(&question, "/ui/-/delete", &fields)
            .expect_status(200)
    }

    /// Presses Undo at the second node.
    fn undo(&self, deleted: &Answer) -> Answer {
        self.visitor(1).press(deleted, ">Undo")
    }

    fn wait_for_all_tags(&self) {
        let app = self.cluster.node(1).repository("app");
        wait_for_work("all tags are back", RESTORED_WITHIN, || {
            app.client().get(&app.path("tags/list")).status == 200 && app.tags() == self.tags
        });
        for (seed, image) in self.images.iter().enumerate() {
            let served = app.manifest(&format!("v{seed}-0")).expect_status(200);
            assert_eq!(served.text().as_bytes(), image.root().bytes);
        }
    }
}

fn undo_during_the_deletion_of(what: &str) {
    let site = Site::start(&format!("undo-{what}"));
    let deleted = site.delete(what, SLOW);
    assert_in_order(&deleted, &["The deletion continues", "Undo"]);

    site.undo(&deleted);
    site.proxy.set(ProxyFault::None);
    site.wait_for_all_tags();
}

#[test]
fn undo_at_another_node_stops_the_deletion_of_a_repository_and_restores_everything() {
    undo_during_the_deletion_of("repository");
}

#[test]
fn undo_at_another_node_stops_the_deletion_of_images_and_restores_everything() {
    undo_during_the_deletion_of("images");
}

/// The simulation shows that later changes wait for these records. It has no web UI.
#[test]
fn a_form_that_a_gateway_has_repeated_is_recorded_like_a_request_to_the_api() {
    let site = Site::start("repeated-forms");
    let visitor = site.visitor(0);
    let page = visitor.submit(
        &visitor.get("/ui/app"),
        "/ui/-/delete",
        &[("name", "app"), ("what", "repository")],
    );
    let token = token_in(&page);
    let repeat = |path: &str, fields: &[(&str, &str)]| {
        let budget = (
            "roadstead-budget",
            "deadline=25000, turn=only, pending=45000",
        );
        let fields = [&[("token", token.as_str()), ("name", "app")], fields].concat();
        visitor.post(path, &fields, &[budget]);
    };
    let is_recorded = |change: &str| {
        let files = site.seaweed.keys("repeated-forms/roadstead/repetitions/");
        files.iter().any(|file| file.contains(change))
    };

    repeat("/ui/-/delete", &[("what", "repository"), ("sure", "yes")]);
    assert!(is_recorded("-deletion-"));

    let app = site.cluster.node(0).repository("app");
    wait_for_work("the tag is gone", RESTORED_WITHIN, || {
        app.manifest("v0-0").status == 404
    });
    let digest = site.images[0].root().digest.as_str();
    repeat("/ui/-/restore", &[("tag", "v0-0"), ("digest", digest)]);
    assert!(is_recorded("-push-"));
}

#[test]
fn a_restoration_that_fails_after_its_answer_shows_in_the_history_and_in_status() {
    let site = Site::start("undo-failing");
    let deleted = site.delete("repository", ProxyFault::None);
    let app = site.cluster.node(0).repository("app");
    wait_for_work("the images are gone", RESTORED_WITHIN, || {
        let mut digests = site.images.iter().map(|image| image.root().digest.as_str());
        digests.all(|digest| app.manifest(digest).status == 404)
    });

    site.proxy.set(SLOW);
    assert_in_order(&site.undo(&deleted), &["The restoration continues"]);
    site.proxy.set(ProxyFault::Denied("PUT", ""));
    let visitor = site.visitor(1);
    let says = |path: &str| visitor.get(path).text().contains("did not finish");
    wait_for_work("the history says so", RESTORED_WITHIN, || {
        says("/ui/-/history/app")
    });

    site.proxy.set(ProxyFault::None);
    wait_for_work("Status says so", RESTORED_WITHIN, || says("/ui/-/status"));
    wait_for_work("a second Undo has worked", RESTORED_WITHIN, || {
        let history = visitor.get("/ui/-/history/app");
        if history.text().contains(">Undo<") {
            visitor.press(&history, "Undo the deletion");
        }
        !says("/ui/-/history/app")
    });
    site.wait_for_all_tags();
}
