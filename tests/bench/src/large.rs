//! One request about a large repository, right after a start. The bucket is simulated, so that it is filled in a second.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use roadstead_mock_http::{BucketOptions, MockBucket};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::content::{self, Image, MANIFEST_TYPE};
use crate::figures::real_of;
use crate::measure::{Bench, Sample, Snapshot};
use crate::process::pause;
use crate::registry::Client;
use crate::rows::{Row, Work};
use crate::server::{Server, ServerKind};
use crate::work::WorkDone;
use crate::{cluster, seeds};

const NAME: &str = "big/app";
const DELAY: Duration = Duration::from_millis(20);
/// The CNCF registry reads each tag for a deletion, one after the other.
const WITHIN: Duration = Duration::from_mins(15);
const QUOTA: &str = "quotas: [{prefix: big, limit: 100GB}]\n";

/// The measured request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LargeRequest {
    TagList,
    Deletion,
    /// A deletion, and `garbage-collect --now`.
    FreeSpace,
    FirstReferrers,
    /// When the background work of the first such requests has ended.
    LaterReferrers,
    PushUnderQuota,
}

/// A failed request gets a note, and the run goes on.
pub(crate) fn measure(
    bench: &Bench,
    (rows, rounds): (&[Row], usize),
    programs: &[ServerKind],
    notes: &mut Vec<String>,
) -> Vec<Sample> {
    let mut samples = Vec::new();
    for (round, row) in (0..rounds).flat_map(|round| rows.iter().map(move |row| (round, row))) {
        for kind in programs {
            match sample(bench, row, kind, round) {
                Ok(sample) => samples.extend(sample),
                Err(error) => notes.push(format!("{}, {}: {error:#}", row.name, kind.name())),
            }
        }
    }
    samples
}

/// `None` if the row is not for this server. The count of requests includes searches and counts that run during the measured one.
fn sample(bench: &Bench, row: &Row, kind: &ServerKind, round: usize) -> Result<Option<Sample>> {
    let Work::Large(request, tags) = row.work else {
        return Ok(None);
    };
    let is_common = matches!(request, LargeRequest::TagList | LargeRequest::Deletion);
    let is_cluster = *kind.role() == ServerKind::Cluster;
    if !(is_cluster || (*kind == ServerKind::Reference && is_common)) {
        return Ok(None);
    }
    let tags = if bench.is_quick { tags / 500 } else { tags };
    let bucket = MockBucket::start(BucketOptions {
        delay: DELAY,
        ..BucketOptions::default()
    });
    let mut setting = bench.setting(&bench.directory, "/v2/");
    setting.roadstead = kind.build(&bench.roadstead);
    setting.bucket = Some(bucket.server.addr());
    let image = fill(&bucket, setting.prefix, tags)?;
    let server = if is_cluster {
        let has_quota = request == LargeRequest::PushUnderQuota;
        let mut server = cluster::start(setting, if has_quota { QUOTA } else { "" })?;
        let (gateway, target) = cluster::gateway(&server, setting)?;
        server.put_behind(gateway, target);
        server
    } else {
        Server::start(kind, setting)?
    };
    let ask = || send(&server, request, &image, tags);
    let requests = || requests_about_content(&bucket);
    if request == LargeRequest::LaterReferrers {
        for _ in 0..2 * cluster::NODES {
            let _measured_by_another_row = ask();
        }
        let (mut seen, begun) = (0, Instant::now());
        while requests() > seen && begun.elapsed() < WITHIN {
            seen = requests();
            pause(Duration::from_secs(2));
        }
    }
    let (before, earlier, begun) = (Snapshot::look(&server)?, requests(), Instant::now());
    ask().with_context(|| {
        let (asked, took) = (requests() - earlier, begun.elapsed());
        format!("failed after {asked} requests to the store and {took:.1?}")
    })?;
    if request == LargeRequest::FreeSpace {
        collect_now(&server, setting.roadstead)?;
        let data = format!("{}{}", setting.prefix, seeds::data(&image));
        ensure!(
            !bucket.contains(&data),
            "the deleted manifest is still stored"
        );
    }
    let done = WorkDone {
        units: 1.0,
        wall: begun.elapsed(),
        ..WorkDone::default()
    };
    Ok(Some(Sample {
        server: kind.name().to_owned(),
        round,
        asked_store: Some(real_of(requests() - earlier)),
        ..Snapshot::look(&server)?.since(before, row, &done, done.wall)
    }))
}

fn collect_now(server: &Server, roadstead: &str) -> Result<()> {
    let output = Command::new(roadstead)
        .args([
            "garbage-collect",
            "--now",
            "--delete-untagged",
            "--config",
            "registry-0.yml",
        ])
        .current_dir(server.home.path())
        .output()?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

/// Leaves out the checks and polls of the nodes themselves, whose number depends on the elapsed time.
fn requests_about_content(bucket: &MockBucket) -> usize {
    let log = bucket.server.log();
    let is_about_content =
        |line: &&String| !line.contains("roadstead") || line.contains("referrers");
    log.iter().filter(is_about_content).count()
}

fn send(server: &Server, request: LargeRequest, image: &str, tags: usize) -> Result<()> {
    let mut client = Client::new(&server.target)?;
    client.connection.set_timeout(WITHIN)?;
    let (path, list, expected) = match request {
        LargeRequest::TagList => ("tags/list".to_owned(), "tags", tags),
        LargeRequest::FirstReferrers | LargeRequest::LaterReferrers => {
            (format!("referrers/{image}"), "manifests", 1)
        }
        LargeRequest::Deletion | LargeRequest::FreeSpace => {
            let answer = client.call("DELETE", &format!("/v2/{NAME}/manifests/{image}"), b"")?;
            return answer.expect(202).map(drop);
        }
        LargeRequest::PushUnderQuota => {
            return client.push_image_whole(NAME, "new", &Image::new(1, 1, 1024));
        }
    };
    let answer = client.call("GET", &format!("/v2/{NAME}/{path}"), b"")?;
    let answer: Value = serde_json::from_slice(&answer.expect(200)?.body)?;
    let found = answer[list].as_array().map_or(0, Vec::len);
    ensure!(found == expected, "{found} {list} instead of {expected}");
    Ok(())
}

/// Each tag has a manifest of its own. Returns the digest of the first, to which the second refers. As in the CNCF
/// registry, the last tag holds the list of its referrers.
fn fill(bucket: &MockBucket, prefix: &str, tags: usize) -> Result<String> {
    let repository = format!("{prefix}/docker/registry/v2/repositories/{NAME}");
    let link = |links: &str, digest: &str| {
        let directory = digest.replace(':', "/");
        bucket.put(&format!("{repository}/{links}/{directory}/link"), digest);
    };
    let store = |links: &str, bytes: &[u8]| {
        let digest = content::digest(bytes);
        bucket.put(&format!("{prefix}{}", seeds::data(&digest)), bytes);
        link(links, &digest);
        digest
    };
    let push = |tag: &str, manifest: &Value| {
        let (bytes, tag) = (manifest.to_string(), format!("_manifests/tags/{tag}"));
        let digest = store("_manifests/revisions", bytes.as_bytes());
        bucket.put(&format!("{repository}/{tag}/current/link"), digest.as_str());
        link(&format!("{tag}/index"), &digest);
        json!({"mediaType": MANIFEST_TYPE, "digest": digest, "size": bytes.len()})
    };
    let image = Image::of_layers(0, Vec::new());
    store(
        "_layers",
        &image.blobs.first().context("no configuration")?.1,
    );
    let mut manifest: Value = serde_json::from_slice(&image.manifest)?;
    let first = push("first", &manifest);
    for number in 3..tags {
        manifest["annotations"] = json!({"n": number.to_string()});
        push(&format!("v{number}"), &manifest);
    }
    let digest = first["digest"].as_str().context("no digest")?.to_owned();
    manifest["subject"] = first;
    let referrers = [push("signature", &manifest)];
    let index = "application/vnd.oci.image.index.v1+json";
    let index = json!({"schemaVersion": 2, "mediaType": index, "manifests": referrers});
    push(&digest.replace(':', "-"), &index);
    Ok(digest)
}
