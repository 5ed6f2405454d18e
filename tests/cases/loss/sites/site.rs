//! One of the two sites, with its clients and its operator.

use std::net::{Ipv4Addr, SocketAddr};

use roadstead_tests::registry::command;
use roadstead_tests::site::{FOLLOWING, peer};
use roadstead_tests::{Answer, Content, Run, TcpProxy, free_port, poll, wait_until};

use crate::loss::DEADLINE;
use crate::loss::client::{available, push_like_docker};
use crate::loss::deployment::Deployment;

pub(super) const APP: &str = "team/app";

/// The releases that retention keeps without a use.
pub(super) const NEWEST: usize = 2;

const FEED: &str = "/v2/_roadstead/replication/changes";

pub(super) struct Site {
    pub(super) name: &'static str,
    pub(super) deployment: Box<dyn Deployment>,
    /// The way of the other site to this one.
    pub(super) link: TcpProxy,
    undo: &'static str,
}

impl Site {
    pub(super) fn new(
        name: &'static str,
        deployment: Box<dyn Deployment>,
        undo: &'static str,
    ) -> Self {
        let unused = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        Self {
            name,
            deployment,
            link: TcpProxy::new(unused.ip(), unused),
            undo,
        }
    }

    pub(super) fn start(&mut self, other: &Self) {
        let (name, undo, url) = (
            self.name,
            self.undo,
            format!("http://{}", other.link.addr()),
        );
        let peer = peer(other.name, &url, FOLLOWING);
        self.deployment.write_settings(&format!(
            "gc: {{grace: 0s, window: 1h}}\nreplication:\n  site: {name}\n  peers:\n{peer}\
             retention:\n  interval: 0\n  undo: {undo}\n  rules:\n    \
             - {{repositories: [{APP}], tags: ['v*'], keep: {{newest: {NEWEST}}}}}\n    \
             - {{repositories: [{APP}], tags: [prod], keep: {{always: true}}}}\n"
        ));
        self.restart();
    }

    pub(super) fn restart(&mut self) {
        self.deployment.restart();
        self.link.move_to(self.deployment.addr());
    }

    pub(super) fn command(&self, arguments: &[&str]) -> Run {
        let run = command().deadline(DEADLINE).args(arguments);
        let run = run.arg("--config").arg(self.deployment.config());
        run.dir(&self.deployment.homes()[0])
    }

    fn push_to(&self, repository: &str, reference: &str, content: &Content) {
        let repository = self.deployment.client().repository(repository);
        available(|| push_like_docker(&repository, reference, content)).expect_status(201);
    }

    pub(super) fn push(&self, reference: &str, content: &Content) {
        self.push_to(APP, reference, content);
    }

    pub(super) fn push_marker(&self, tag: &str, content: &Content) {
        self.push_to("marker", tag, content);
    }

    pub(super) fn delete(&self, digest: &str) {
        let repository = self.deployment.client().repository(APP);
        wait_until("the image has arrived", DEADLINE, || self.has(digest));
        available(|| repository.delete_manifest(digest)).expect_status(202);
    }

    /// Returns when the site has saved the pull.
    pub(super) fn pull(&self, digest: &str) {
        let client = self.deployment.client();
        client.repository(APP).manifest(digest).expect_status(200);
        wait_until("the feed has the pull", DEADLINE, || {
            let changes = client.get(FEED).json()["changes"].take();
            let mut changes = changes.as_array().into_iter().flatten();
            changes.any(|it| {
                it["state"]["target"]["image"] == digest && it["used"]["pinned_until"].is_u64()
            })
        });
    }

    /// As a peer asks: nothing is read through, and no image becomes used.
    fn read(&self, path: &str) -> Answer {
        available(|| {
            let call = self.deployment.client().call("GET", &format!("/v2/{path}"));
            call.header("user-agent", "roadstead-replication/test")
                .header("accept", "*/*")
                .send()
        })
    }

    pub(super) fn has(&self, reference: &str) -> bool {
        self.read(&format!("{APP}/manifests/{reference}")).status == 200
    }

    pub(super) fn has_marker(&self, tag: &str) -> bool {
        self.read(&format!("marker/manifests/{tag}")).status == 200
    }

    pub(super) fn assert_serves(&self, reference: &str, content: &Content) {
        let (root, children) = content.root_and_children();
        let children = children
            .iter()
            .map(|it| (format!("manifests/{}", it.digest), it));
        let blobs = content
            .blobs()
            .iter()
            .map(|it| (format!("blobs/{}", it.digest), it));
        for (path, document) in children
            .chain(blobs)
            .chain([(format!("manifests/{reference}"), root)])
        {
            let (answer, name) = (self.read(&format!("{APP}/{path}")), self.name);
            assert!(
                answer.body == document.bytes,
                "{name} lacks {path} of {reference}: {}",
                answer.text()
            );
        }
    }

    pub(super) fn wait_for_records(&self) {
        wait_until("all changes are recorded", DEADLINE, || {
            available(|| self.deployment.client().get(FEED)).json()["behind"] == 0
        });
    }

    pub(super) fn wait_until_verified(&self) {
        let mut printed = String::new();
        let passed = poll(DEADLINE / 4, || {
            let status = self.command(&["replication", "status", "--json"]).output();
            printed = status.printed();
            (status.json()["peers"][0]["state"] == "current").then_some(())?;
            let verified = self.command(&["replication", "verify"]).output();
            printed = verified.printed();
            verified.status.success().then_some(())
        });
        assert!(passed.is_some(), "{} reports: {printed}", self.name);
    }
}
