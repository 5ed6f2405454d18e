//! cosign with a key pair and without a transparency log: bundles as referrers, and the older `.sig` and `.att` tags.

use std::path::PathBuf;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::site::EVERYTHING;
use roadstead_tests::{
    Content, FaultProxy, Image, Options, ProxyFault, Registry, Run, Seaweed, Site, seaweed, tools,
    wait_for, wait_until,
};

use super::workstation::{CHALLENGES, LOGIN, MIRRORED, Workstation};
use crate::retention::runs::{has_any, retention};

const FORMATS: [&str; 2] = ["--new-bundle-format=true", "--new-bundle-format=false"];
const PREDICATE: &str = "--type=https://example.org/review";

struct Signer {
    here: Workstation,
    cosign: PathBuf,
    crane: PathBuf,
}

impl Signer {
    fn new() -> Self {
        let signer = Self {
            cosign: tools::conda("cosign"),
            crane: tools::conda("crane"),
            here: Workstation::new(),
        };
        signer.cosign(&["generate-key-pair"]).ok();
        // An empty list of authorities: otherwise cosign fetches Sigstore's.
        signer
            .cosign(&["trusted-root", "create", "--out=root.json"])
            .ok();
        signer.here.write("review.json", r#"{"passed": true}"#);
        signer
    }

    fn cosign(&self, args: &[&str]) -> Run {
        self.here.run(&self.cosign, args).env("COSIGN_PASSWORD", "")
    }

    fn crane(&self, args: &[&str]) -> String {
        self.here.run(&self.crane, args).ok().text()
    }

    fn log_in(&self, registry: &Registry) {
        self.cosign(&["login", &registry.addr().to_string()])
            .args(LOGIN)
            .ok();
    }

    fn push(&self, image: &str, seed: u64) -> Content {
        let content = Image::new(seed).layers(1).layer_size(1000).build();
        self.crane(&["push", &self.here.layout(&content), image]);
        content
    }

    fn sign(&self, command: &[&str], format: &str, image: &str) {
        let offline = ["--tlog-upload=false", "--use-signing-config=false"];
        let run = self.cosign(command).args(offline);
        run.args(["--key=cosign.key", "--yes", format, image]).ok();
    }

    fn sign_and_attest(&self, format: &str, image: &str) {
        self.sign(&["sign"], format, image);
        self.sign(
            &["attest", PREDICATE, "--predicate=review.json"],
            format,
            image,
        );
    }

    fn verify(&self, command: &[&str], format: &str, image: &str) -> Run {
        let offline = ["--insecure-ignore-tlog", "--trusted-root=root.json"];
        let run = self.cosign(command).args(offline);
        run.args(["--key=cosign.pub", format, image])
    }

    /// Expects this many signatures, and the attestation. Among bundles, cosign counts the attestation as a signature.
    #[track_caller]
    fn assert_signed(&self, format: &str, image: &str, signatures: usize) {
        let verified = self.verify(&["verify"], format, image).ok().json();
        let expected = signatures + usize::from(format == FORMATS[0]);
        assert_eq!(
            verified.as_array().map(Vec::len),
            Some(expected),
            "{verified}"
        );
        self.verify(&["verify-attestation", PREDICATE], format, image)
            .ok();
    }
}

#[test]
fn an_immutable_tag_is_signed_twice_and_verified_also_through_a_mirror() {
    let signer = Signer::new();
    for rules in CHALLENGES {
        let registry = signer.here.registry(rules);
        let mirror = signer.here.mirror(&registry);
        signer.log_in(&registry);
        signer.log_in(&mirror);
        for (format, seed) in FORMATS.into_iter().zip(70..) {
            let name = format!("team/app:v{seed}");
            let image = registry.image(&name);
            signer.push(&image, seed);
            let unsigned = signer.verify(&["verify"], format, &image).fails();
            assert!(
                unsigned.stderr.contains("no signatures found"),
                "{unsigned:?}"
            );
            signer.sign_and_attest(format, &image);
            signer.sign(&["sign", "--annotations=again=yes"], format, &image);
            signer.assert_signed(format, &image, 2);
            signer.assert_signed(format, &mirror.image(&format!("{MIRRORED}/{name}")), 2);
        }
    }
    signer.here.assert_no_other_host_was_asked();
}

#[test]
fn pinned_images_are_verified_during_an_outage_of_the_bucket() {
    let signer = Signer::new();
    let seaweed = Seaweed::start();
    let (proxy, cache) = (FaultProxy::to(seaweed.addr()), signer.here.path("cache"));
    let cache = format!(
        "  cache: {{disk: {{dir: '{}', maxsize: 100MB, pinned: [app]}}}}\n",
        cache.display()
    );
    let storage = seaweed::storage(&proxy.addr().to_string(), "signed") + &cache;
    let registry = Registry::roadstead(Options::default().storage(storage));
    let images = ["app:bundle", "app:tag"].map(|it| registry.image(it));
    for ((format, image), seed) in FORMATS.into_iter().zip(&images).zip(90..) {
        signer.push(image, seed);
        signer.sign_and_attest(format, image);
    }
    let last = signer.push(&registry.image("app:last"), 92);
    let notes = signer.here.path("cache/roadstead-cache/notes/last-known");
    wait_until("the repository is surveyed", crate::s3::SOON, || {
        std::fs::read_to_string(&notes).is_ok_and(|it| {
            last.documents()
                .all(|part| it.contains(part.digest.as_str()))
        })
    });
    proxy.set(ProxyFault::Down);
    wait_until("the outage is noticed", crate::s3::SOON, || {
        registry
            .repository("app")
            .manifest("unknown")
            .header("roadstead-degraded")
            .is_some()
    });
    for (format, image) in FORMATS.into_iter().zip(&images) {
        signer.assert_signed(format, image, 1);
    }
    // By default, cosign looks for bundles first.
    signer.verify(&["verify"], FORMATS[0], &images[1]).ok();
    signer.here.assert_no_other_host_was_asked();
}

#[test]
fn signatures_that_two_sites_got_while_apart_are_verified_at_both() {
    let signer = Signer::new();
    let (eu, us) = Site::pair(EVERYTHING);
    let (format, name, sites) = (FORMATS[1], "team/app:v1", [&eu, &us]);
    let content = signer.push(&eu.image(name), 75);
    us.wait_for_tag("team/app", "v1", &content);
    for site in sites {
        site.link().refuse();
    }
    for site in sites {
        let annotation = format!("--annotations=site={}", site.name());
        signer.sign(&["sign", &annotation], format, &site.image(name));
    }
    let tag = format!("sha256-{}.sig", content.root().digest.hex());
    let stored = || sites.map(|it| it.stored_tag("team/app", &tag));
    let apart = stored();
    for site in sites {
        site.link().heal();
    }
    eu.wait_for("both sites have one new manifest", || {
        let [one, other] = stored();
        one == other && !apart.contains(&one)
    });
    for site in sites {
        let verified = signer
            .verify(&["verify"], format, &site.image(name))
            .ok()
            .json();
        assert_eq!(verified.as_array().map(Vec::len), Some(2), "{verified}");
    }
    signer.here.assert_no_other_host_was_asked();
}

#[test]
fn signatures_are_verified_after_each_switch_to_the_reference_and_back() {
    let signer = Signer::new();
    let oras = tools::conda("oras");
    let (format, name) = (FORMATS[0], "team/app:v1");
    let oras = |args: &[&str]| signer.here.run(&oras, args).arg("--plain-http").ok();
    let kind = "--artifact-type=text/review";
    let mut registry = Registry::roadstead(Options::default());
    signer.push(&registry.image(name), 76);
    signer.sign_and_attest(format, &registry.image(name));
    for round in 1..=2 {
        let note = format!("--annotation=round={round}");
        oras(&["attach", kind, &note, &registry.image(name), "review.json"]);
        registry.stop();
        command().arg("tag-referrers").arg(registry.config()).ok();
        let mut reference = Registry::reference(registry.root());
        let image = reference.image(name);
        signer.assert_signed(format, &image, round);
        let found = oras(&["discover", kind, "--format=json", &image]).json();
        assert_eq!(
            found["manifests"].as_array().map(Vec::len),
            Some(round),
            "{found}"
        );
        signer.sign(&["sign"], format, &image);
        reference.stop();
        registry.restart();
        signer.assert_signed(format, &registry.image(name), round + 1);
    }
    signer.here.assert_no_other_host_was_asked();
}

const REPORT: &str =
    r#"{"SchemaVersion": 2, "Results": [{"Vulnerabilities": [{"Severity": "CRITICAL"}]}]}"#;

#[track_caller]
pub(super) fn download(here: &Workstation, url: &str) -> String {
    let curl = ["-sf", "--cacert", "certificate.pem", "-uann:secret", url];
    let curl = here.run("curl".as_ref(), &curl);
    curl.arg("--noproxy").arg("127.0.0.1").ok().text()
}

/// Waits for a view of `team/app` with all these texts.
#[track_caller]
fn shows(here: &Workstation, registry: &Registry, view: &str, texts: &[&str]) -> String {
    let url = format!("https://{}/ui/team/app{view}", registry.addr());
    let what = format!("{url} shows {texts:?}");
    wait_for(&what, Duration::from_mins(1), || {
        let page = download(here, &url);
        texts.iter().all(|it| page.contains(it)).then_some(page)
    })
}

#[test]
fn the_web_ui_tells_signatures_from_attestations_and_counts_a_report() {
    let signer = Signer::new();
    let (here, registry) = (&signer.here, signer.here.registry(""));
    signer.log_in(&registry);
    let metadata =
        r#"{"scanStartedOn": "2026-01-01T00:00:00Z", "scanFinishedOn": "2026-01-01T00:00:00Z"}"#;
    let predicate = format!(
        r#"{{"invocation": {{}}, "scanner": {{"result": {REPORT}}}, "metadata": {metadata}}}"#
    );
    here.write("vuln.json", predicate);
    here.write("spdxjson.json", r#"{"spdxVersion": "SPDX-2.3"}"#);
    let shows = |view: &str, texts: &[&str]| shows(here, &registry, view, texts);
    for (format, seed) in FORMATS.into_iter().zip(60..) {
        let tag = format!(":v{seed}");
        let image = registry.image(&format!("team/app{tag}"));
        signer.push(&image, seed);
        for kind in ["vuln", "spdxjson"] {
            let file = format!("--predicate={kind}.json");
            signer.sign(&["attest", "--type", kind, &file], format, &image);
        }
        let attested = shows(&tag, &["1 critical", "SBOM (SPDX)", "report (Trivy)"]);
        assert!(!attested.contains(">signed<"), "{attested}");

        let link = attested
            .split('"')
            .find(|text| text.ends_with("part=predicate"));
        let link = link
            .expect("a link")
            .replace("&amp;", "&")
            .replace("&#38;", "&");
        let sbom = download(here, &format!("https://{}{link}", registry.addr()));
        assert_eq!(sbom.replace(' ', ""), r#"{"spdxVersion":"SPDX-2.3"}"#);

        signer.sign(&["sign"], format, &image);
        shows(&tag, &[">signed<", "Signature (cosign)"]);
        shows(
            &format!("?tag=v{seed}"),
            &["1 image<", ">signed<", ">SBOM<"],
        );
    }
    shows("", &["2 images, 2 tags", "team/app:v61</code>"]);
    here.assert_no_other_host_was_asked();
}

/// With a stand-in for Trivy, whose database is on the internet.
#[test]
fn the_web_ui_counts_the_report_of_the_documented_scanning_job() {
    let signer = Signer::new();
    let oras = tools::conda("oras");
    let (here, registry) = (&signer.here, signer.here.registry(""));
    signer.log_in(&registry);
    let page = include_str!("../../../docs/web-ui.md");
    let (_, guide) = page.split_once("\n## Scanning\n").expect("the section");
    let job = guide
        .split("```")
        .nth(1)
        .and_then(|it| it.strip_prefix("sh\n"));
    let tools = format!(
        "oras() {{ '{}' \"$@\"; }}\ntrivy() {{ echo '{REPORT}' >trivy.json; }}\n",
        oras.display()
    );
    here.write("scan", tools + job.expect("a script"));
    let image = registry.image("team/app:v1");
    signer.push(&image, 62);
    here.run("sh".as_ref(), &["scan", &image, "linux/amd64"])
        .ok();
    shows(here, &registry, ":v1", &["1 critical", "?as=trivy.json"]);
    here.assert_no_other_host_was_asked();
}

#[test]
fn retention_and_collections_remove_only_the_signatures_of_removed_images() {
    let signer = Signer::new();
    let rule = "{repositories: ['team/**'], tags: ['kept-*'], keep: {always: true}}, {repositories: ['team/**'], tags: ['*'], keep: {pushedwithin: 1ms}}";
    let keys = format!(
        "gc: {{window: 0s}}\nretention: {{interval: 0, undo: 0s, inuse: 0s, rules: [{rule}]}}"
    );
    let mut registry = signer.here.registry(&keys);
    signer.log_in(&registry);
    let mut removed = Vec::new();
    for (format, seed) in FORMATS.into_iter().zip([80, 82]) {
        let [kept, old] =
            ["kept", "old"].map(|it| registry.image(&format!("team/app:{it}-{seed}")));
        signer.push(&kept, seed);
        signer.sign_and_attest(format, &kept);
        removed.push(signer.push(&old, seed + 1).root().clone());
        signer.sign(&["sign"], format, &old);
    }
    registry.stop();
    // A tag of cosign stays as long as its image, so it goes in the second round.
    for _ in 0..2 {
        retention(&registry.config(), &["run"]);
        let collect = command().args(["garbage-collect", "--delete-untagged"]);
        collect.arg(registry.config()).ok();
    }
    assert!(!has_any(registry.root(), &removed));
    let revisions = "docker/registry/v2/repositories/team/app/_manifests/revisions/sha256";
    let revisions = std::fs::read_dir(registry.root().join(revisions)).expect("a directory");
    let left = revisions
        .flatten()
        .filter(|it| it.path().join("link").is_file());
    assert_eq!(
        left.count(),
        6,
        "two images, each with a signature and an attestation"
    );

    registry.restart();
    signer.log_in(&registry);
    for (format, seed) in FORMATS.into_iter().zip([80, 82]) {
        signer.assert_signed(format, &registry.image(&format!("team/app:kept-{seed}")), 1);
    }
    signer.here.assert_no_other_host_was_asked();
}
