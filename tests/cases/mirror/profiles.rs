//! The whole mirror before mocks of real registries, with the settings of `docs/mirroring.md`.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use roadstead_tests::mock_upstream::{PASSWORD, Profile};
use roadstead_tests::{
    Client, Content, Family, Fault, Image, MockUpstream, Repository, UpstreamAuth, scratch,
    wait_until,
};

use super::{RECOVERS_WITHIN, platforms, registry};
use crate::cluster::nodes::Cluster;

const PUBLIC: &str = "team/open";
const PRIVATE: &str = "team/app";

/// More than one page at each service.
const TAGS: usize = 1200;

/// A mock of a service, and its mirrors: the documented entry, one with a wrong password, and one with the default of
/// `anonymous`.
struct Service {
    profile: Profile,
    upstream: MockUpstream,
    /// The key of the documented entry, and its settings without braces.
    key: &'static str,
    settings: &'static str,
    seed: u64,
    index: Content,
    public: Content,
}

impl Service {
    fn start(profile: Profile, seed: u64) -> Self {
        let mut rows = include_str!("../../../docs/mirroring.md").lines();
        let beginning = format!("| {} | `", profile.name());
        let row = rows.find_map(|row| row.strip_prefix(&beginning));
        let entry = row.and_then(|row| row.split_once("}`")?.0.split_once(": {"));
        let (key, settings) = entry.expect("a row with the service's settings");
        let upstream = MockUpstream::like(profile);
        let (index, public) = (platforms(seed), Image::new(seed + 1).build());
        upstream.push(PRIVATE, "v1", &index);
        upstream.make_private(PRIVATE);
        upstream.push(PUBLIC, "v1", &public);
        Self {
            profile,
            upstream,
            key,
            settings,
            seed,
            index,
            public,
        }
    }

    /// The entries below `mirrors`. Credential helpers are written to `home`.
    fn entries(&self, home: &Path) -> String {
        let entry = |prefix: &str, password: &str, more: &str| {
            let helper = home.join(format!("{prefix}{}", self.key));
            let login = format!(r#"{{"Username": "AWS", "Secret": "{password}"}}"#);
            std::fs::write(&helper, format!("#!/bin/sh\necho '{login}'\n")).expect("a script");
            std::fs::set_permissions(&helper, PermissionsExt::from_mode(0o755)).expect("a mode");
            let settings = self.settings.replace("SECRET", password);
            let settings =
                settings.replace("docker-credential-ecr-login", &helper.to_string_lossy());
            let (key, url) = (self.key, self.upstream.url());
            format!("  {prefix}{key}: {{{settings}, remoteurl: '{url}', freshness: 0s{more}}}\n")
        };
        entry("", PASSWORD, ", anonymous: all")
            + &entry("wrong.", "expired", ", anonymous: all")
            + &entry("guarded.", PASSWORD, "")
    }

    fn repository(&self, client: &Client, prefix: &str, name: &str) -> Repository {
        client.repository(&format!("{prefix}{}/{name}", self.key))
    }

    fn has_public_images(&self) -> bool {
        self.profile.auth() == UpstreamAuth::Bearer
    }

    fn is_mirrored(&self, clients: &[Client; 2]) {
        let [first, second] = clients;
        let nodes = [first, second].map(|client| self.repository(client, "", PRIVATE));
        self.serves_new_images(&nodes);
        let moved = self.follows_a_tag_after_mistyped_names(first, &nodes);
        self.lists_all_tags(&nodes);
        self.lists_signatures(&nodes[1]);
        self.reports_a_wrong_login(first);
        self.keeps_private_images_private(second);
        self.outlasts_an_outage(&nodes, &moved);
    }

    fn serves_new_images(&self, [first, second]: &[Repository; 2]) {
        let (root, layer) = (self.index.root(), &self.index.blobs()[1]);
        let blob = format!("blobs/{}", layer.digest);
        for (path, document) in [("manifests/v1", root), (blob.as_str(), layer)] {
            let call = second.client().call("HEAD", &second.path(path));
            let head = call.header("accept", &root.media_type).send();
            let head = head.expect_status(200);
            let length = document.bytes.len().to_string();
            assert_eq!(head.expect_header("content-length"), length);
        }
        first.assert_serves("v1", &self.index);
        second.assert_serves("v1", &self.index);
        // Another repository with the same layers.
        self.upstream.push("team/copy", "v1", &self.index);
        let copy = self.repository(first.client(), "", "team/copy");
        copy.assert_serves("v1", &self.index);
    }

    fn follows_a_tag_after_mistyped_names(
        &self,
        client: &Client,
        nodes: &[Repository; 2],
    ) -> Content {
        let moved = Image::new(self.seed + 2).build();
        self.upstream.push(PRIVATE, "v1", &moved);
        nodes[0].manifest("typo").expect_status(404);
        for name in ["team/typo", "typo"] {
            let refused = self.repository(client, "", name).manifest("v1");
            assert!(matches!(refused.status, 403 | 404), "{}", refused.text());
        }
        for node in nodes {
            // A comparison that takes seconds on a busy machine ends in the background.
            wait_until("the tag has its new image", RECOVERS_WITHIN, || {
                node.manifest("v1").body == moved.root().bytes
            });
            node.assert_serves("v1", &moved);
        }
        self.upstream.push("team/next", "v1", &moved);
        self.upstream.make_private("team/next");
        let next = self.repository(client, "", "team/next");
        next.manifest("v1").expect_status(200);
        moved
    }

    fn lists_all_tags(&self, nodes: &[Repository; 2]) {
        let mut expected: Vec<String> = (0..TAGS).map(|number| format!("1.{number}")).collect();
        self.upstream.tag_again(PRIVATE, "v1", &expected);
        expected.push("v1".to_owned());
        expected.sort();
        assert_eq!(nodes[0].tags(), expected);
        let mut paged: Vec<String> = Vec::new();
        let mut next = Some(nodes[0].path("tags/list?n=500"));
        for node in nodes.iter().cycle() {
            let Some(path) = next else { break };
            let page = node.client().get(&path).expect_status(200);
            let tags = serde_json::from_value::<Vec<String>>(page.json()["tags"].clone());
            paged.extend(tags.expect("tags"));
            let link = page
                .header("link")
                .and_then(|link| link.split(['<', '>']).nth(1));
            next = link.map(str::to_owned);
        }
        assert!(paged == expected, "{} tags", paged.len());
    }

    fn lists_signatures(&self, repository: &Repository) {
        let subject = self.index.root();
        assert_eq!(repository.referrers(&subject.digest).len(), 0);
        let signature = Image::new(self.seed + 3)
            .layers(1)
            .artifact_type("application/vnd.dev.sigstore.bundle.v0.3+json")
            .subject(subject)
            .build();
        let digest = signature.root().digest.to_string();
        self.upstream.push(PRIVATE, &digest, &signature);
        if !self.profile.has_referrers_api() {
            let tag = subject.digest.to_string().replace(':', "-");
            let list = Content::index(Family::Oci, std::slice::from_ref(&signature));
            self.upstream.push(PRIVATE, &tag, &list);
        }
        let referrers = repository.referrers(&subject.digest);
        assert_eq!(referrers.len(), 1);
        assert_eq!(referrers[0]["digest"], digest);
        repository.assert_serves(&digest, &signature);
    }

    fn reports_a_wrong_login(&self, client: &Client) {
        assert_eq!(self.upstream.failed_logins(), 0);
        for name in [PRIVATE, "team/next", PRIVATE, "team/next"] {
            let refused = self.repository(client, "wrong.", name).manifest("v1");
            let text = refused.expect_status(503).text();
            assert!(text.contains("refuses the mirror's login"), "{text}");
        }
        if self.has_public_images() {
            let public = self.repository(client, "wrong.", PUBLIC);
            public.assert_serves("v1", &self.public);
        }
        assert_eq!(self.upstream.failed_logins(), 2);
    }

    /// The store has the image, and the mirror's login may pull it.
    fn keeps_private_images_private(&self, client: &Client) {
        let (root, layer) = (&self.index.root().digest, &self.index.blobs()[1].digest);
        for path in [
            "manifests/v1".to_owned(),
            format!("manifests/{root}"),
            format!("blobs/{layer}"),
            format!("referrers/{root}"),
            "tags/list".to_owned(),
        ] {
            let private = self.repository(client, "guarded.", PRIVATE);
            client.get(&private.path(&path)).expect_status(404);
        }
        if self.has_public_images() {
            let public = self.repository(client, "guarded.", PUBLIC);
            public.assert_serves("v1", &self.public);
        }
    }

    fn outlasts_an_outage(&self, nodes: &[Repository; 2], cached: &Content) {
        self.upstream.fail(Fault::Status(503));
        for node in nodes {
            node.assert_serves("v1", cached);
            node.manifest("1.7").expect_status(503);
        }
        self.upstream.heal();
        wait_until(
            "the mirror asks its upstream again",
            RECOVERS_WITHIN,
            || nodes[0].manifest("1.7").status == 200,
        );
    }
}

/// The services, and `mirrors` for them.
fn services(home: &Path) -> (Vec<Service>, String) {
    let seeds = (3000..).step_by(10);
    let services = Profile::ALL.into_iter().zip(seeds);
    let services: Vec<Service> = services
        .map(|(it, seed)| Service::start(it, seed))
        .collect();
    let entries: String = services.iter().map(|it| it.entries(home)).collect();
    (services, format!("mirrors:\n{entries}"))
}

/// The name of a thread that fails is that of its service.
fn are_mirrored(services: &[Service], clients: &[Client; 2]) {
    std::thread::scope(|scope| {
        for service in services {
            let thread = std::thread::Builder::new().name(service.profile.name().to_owned());
            let spawned = thread.spawn_scoped(scope, move || service.is_mirrored(clients));
            spawned.expect("a thread");
        }
    });
}

#[test]
fn a_registry_mirrors_each_service() {
    let home = scratch();
    let (services, yaml) = services(home.path());
    let registry = registry(&yaml);
    are_mirrored(&services, &[registry.client(), registry.client()]);
    let log = registry.log();
    let warnings = log.matches("pulling only public");
    assert_eq!(warnings.count(), services.len(), "{log}");
    assert!(!log.contains(PASSWORD));
}

#[test]
fn a_cluster_mirrors_each_service() {
    let home = scratch();
    let (services, yaml) = services(home.path());
    let mut cluster = Cluster::start(0);
    for _ in 0..2 {
        cluster.add_with(&format!("http:\n  addr: 127.0.0.1:0\n{yaml}"), None);
    }
    are_mirrored(&services, &[0, 1].map(|node| cluster.node(node).client()));
}
