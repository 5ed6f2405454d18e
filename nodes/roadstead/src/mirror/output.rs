//! The output of `roadstead mirror`, as text and as JSON.

use std::process::ExitCode;

use anyhow::Result;
use roadstead_commands::{
    CachedImage, ImageName, ImageOutcome, ImageResult, MirrorReply, MirrorSpaceStatus,
};
use serde_json::json;

use crate::output::{self, Output};
use crate::progress;
use crate::table::{Table, columns, or, period, size};

/// What becomes of images that no mirror is known to have fetched.
pub(crate) const UNMANAGED: &str = "they are never evicted, and pushed tags do not follow the upstream; `roadstead mirror adopt` hands them over to the mirror";

/// Collects what becomes a table or a JSON object. Results of commands are printed as they come.
#[derive(Default)]
pub(super) struct MirrorOutput {
    is_json: bool,
    has_failed: bool,
    mirrors: Vec<MirrorSpaceStatus>,
    images: Option<Vec<CachedImage>>,
    results: Vec<ImageResult>,
    /// The image that is being fetched.
    fetching: Option<ImageName>,
}

impl MirrorOutput {
    pub(super) fn new(is_json: bool, is_list: bool) -> Self {
        Self {
            is_json,
            images: is_list.then(Vec::new),
            ..Self::default()
        }
    }

    pub(super) fn add(&mut self, reply: MirrorReply) -> std::io::Result<()> {
        match reply {
            MirrorReply::Mirror(mirror) => self.mirrors.push(mirror),
            MirrorReply::Cached(image) => self.images.get_or_insert_default().push(image),
            MirrorReply::Progress { image, text } => {
                // Only the beginning of each image gets a line that stays.
                if !self.is_json && self.fetching.as_ref() != Some(&image) {
                    output::note(format!("{image}: {text}"));
                }
                progress::step(&format!("{text}: {image}"));
                self.fetching = Some(image);
            }
            MirrorReply::Result(result) => {
                let has_failed = result.outcome == ImageOutcome::Failed;
                self.has_failed |= has_failed;
                if self.is_json {
                    self.results.push(result);
                } else if has_failed {
                    output::note(result_line(&result));
                } else {
                    output::line(result_line(&result))?;
                }
            }
        }
        Ok(())
    }

    /// Prints the rest. Returns a failure if the command failed for any image.
    pub(super) fn finish(self, form: &Output, ended: Result<()>) -> Result<ExitCode> {
        if ended.is_err() {
            form.finish(&json!({ "results": self.results }), ended)?;
        } else if self.is_json {
            let document = match (&self.images, self.mirrors.is_empty()) {
                (Some(images), _) => json!({ "images": images }),
                (None, false) => json!({ "mirrors": self.mirrors }),
                (None, true) => json!({ "results": self.results }),
            };
            form.finish(&document, ended)?;
        } else if let Some(images) = &self.images {
            output::line(image_table(images))?;
        } else if !self.mirrors.is_empty() {
            output::line(mirror_tables(&self.mirrors))?;
        }
        Ok(ExitCode::from(u8::from(self.has_failed)))
    }
}

fn result_line(result: &ImageResult) -> String {
    let (image, text) = (&result.image, &result.text);
    match &result.bytes {
        Some(bytes) => format!("{image}: {text} ({})", size(*bytes)),
        None => format!("{image}: {text}"),
    }
}

/// The space and the traffic of each mirror.
pub(crate) fn mirror_tables(mirrors: &[MirrorSpaceStatus]) -> String {
    let mut tables = vec![space_table(mirrors), traffic_table(mirrors)];
    let unmanaged = mirrors.iter().flat_map(|mirror| &mirror.unmanaged);
    let mut rows = vec![["UNMANAGED", "IMAGES"].map(str::to_owned)];
    rows.extend(unmanaged.map(|it| [it.repository.to_string(), it.images.to_string()]));
    if rows.len() > 1 {
        tables.push(columns(&rows, [false, true]));
        tables.push(format!(
            "No mirror is known to have fetched these images: {UNMANAGED}."
        ));
    }
    tables.join("\n\n")
}

fn mirror_name(mirror: &MirrorSpaceStatus) -> &str {
    match mirror.mirror.as_str() {
        "" => "proxy",
        name => name,
    }
}

fn traffic_table(mirrors: &[MirrorSpaceStatus]) -> String {
    Table::of(mirrors)
        .left("MIRROR", mirror_name)
        .right("HITS", |it| it.traffic.hits)
        .right("MISSES", |it| it.traffic.misses)
        .right("SERVED", |it| size(it.traffic.served_bytes))
        .right("FETCHED", |it| size(it.traffic.fetched_bytes))
        .right("ERRORS", |it| it.traffic.upstream_errors)
        .right("PULLS LEFT", |it| or(it.traffic.pulls_remaining, "-"))
        .text()
}

fn space_table(mirrors: &[MirrorSpaceStatus]) -> String {
    Table::of(mirrors)
        .left("MIRROR", mirror_name)
        .left("UPSTREAM", |it| &it.upstream)
        .right("IMAGES", |it| it.images)
        .right("SIZE", |it| size(it.bytes))
        .right("LIMIT", |it| or(it.limit.map(size), "none"))
        .text()
}

fn image_table(images: &[CachedImage]) -> String {
    if images.is_empty() {
        return "no image is cached".to_owned();
    }
    let mut images = Vec::from_iter(images);
    images.sort_by_cached_key(|it| it.image.to_string());
    let used = |it: &CachedImage| Some(format!("{} ago", period(it.unused_seconds?)));
    let bytes = |it: &CachedImage| it.unused_seconds.map(|_| size(it.bytes));
    let no_use = |image: &CachedImage| image.digest.as_ref().map_or("not cached", |_| "-");
    let table = Table::of(&images)
        .left("IMAGE", |it| &it.image)
        .right("SIZE", |it| or(bytes(it), "-"))
        .right("LAST USED", |it| or(used(it), no_use(it)))
        .left("PINNED", |it| if it.pinned { "yes" } else { "" })
        .text();
    let waiting = images
        .iter()
        .filter_map(|it| it.waiting.as_ref().zip(Some(it)));
    let waiting: Vec<_> = waiting.collect();
    if waiting.is_empty() {
        return table;
    }
    let waiting = Table::of(&waiting)
        .left("WAITING", |(_, it)| &it.image)
        .left("NEXT IMAGE", |(next, _)| &next.digest)
        .right("LEFT", |(next, _)| period(next.seconds_left))
        .text();
    format!("{table}\n\n{waiting}\n\n`roadstead mirror refresh IMAGE` updates a delayed tag now.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_aligned() {
        let image = |name: &str, digest: Option<&str>, bytes, pinned| CachedImage {
            image: name.parse().unwrap(),
            digest: digest.map(|digest| digest.parse().unwrap()),
            bytes,
            unused_seconds: digest.map(|_| 7200),
            pinned,
            waiting: None,
        };
        let digest = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        let images = [
            image(
                "docker.io/library/nginx:1.27",
                Some(digest),
                74_200_000,
                false,
            ),
            image("docker.io/library/alpine:3", Some(digest), 3_600_000, true),
            image("docker.io/library/redis:8", None, 0, true),
        ];
        let expected = "\
IMAGE                            SIZE   LAST USED  PINNED
docker.io/library/alpine:3     3.6 MB   2h00m ago  yes
docker.io/library/nginx:1.27  74.2 MB   2h00m ago
docker.io/library/redis:8           -  not cached  yes";
        assert_eq!(image_table(&images), expected);
        let mirror = |mirror: &str, limit| MirrorSpaceStatus {
            mirror: mirror.to_owned(),
            upstream: "https://registry-1.docker.io".to_owned(),
            images: 12,
            bytes: 1_234_567_890,
            limit,
            traffic: roadstead_commands::MirrorTraffic {
                hits: 940,
                fetched_bytes: 74_200_000,
                pulls_remaining: limit.and(Some(76)),
                ..Default::default()
            },
            unmanaged: Vec::new(),
            evicted_images: 0,
            evicted_bytes: 0,
        };
        let expected = "\
MIRROR     UPSTREAM                      IMAGES    SIZE    LIMIT
docker.io  https://registry-1.docker.io      12  1.2 GB  50.0 GB
proxy      https://registry-1.docker.io      12  1.2 GB     none

MIRROR     HITS  MISSES  SERVED  FETCHED  ERRORS  PULLS LEFT
docker.io   940       0     0 B  74.2 MB       0          76
proxy       940       0     0 B  74.2 MB       0           -";
        let mirrors = [mirror("docker.io", Some(50_000_000_000)), mirror("", None)];
        assert_eq!(mirror_tables(&mirrors), expected);
    }
}
