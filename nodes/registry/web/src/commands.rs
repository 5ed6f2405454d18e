//! The commands that pull an image or install a chart.

use roadstead_oci::{Digest, Name, Reference, Tag};

use crate::frame::Frame;
use crate::manifest::{ArtifactKind, ModelFormat};

/// The longest name that Helm accepts for a release.
const RELEASE_NAME: usize = 53;

/// A command of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PullCommand {
    pub(crate) client: &'static str,
    pub(crate) text: String,
}

/// The commands for the clients that understand one kind of content.
#[derive(Debug, Default)]
pub(crate) struct PullCommands {
    /// Those of the most common client.
    pub(crate) usual: Vec<PullCommand>,
    pub(crate) others: Vec<PullCommand>,
    /// Why the most common client has none.
    pub(crate) remark: Option<&'static str>,
}

/// The first of an image's tags that its clients accept, or else its digest. Helm refuses a tag such as `latest`.
pub(crate) fn usable_reference<'a>(
    kind: &ArtifactKind,
    mut tags: impl Iterator<Item = &'a Tag>,
    digest: &Digest,
) -> Reference {
    let is_chart = matches!(kind, ArtifactKind::HelmChart | ArtifactKind::HelmLibrary);
    let usable = tags.find(|tag| !is_chart || chart_version(tag).is_some());
    usable.map_or_else(
        || Reference::Digest(digest.clone()),
        |tag| Reference::Tag(tag.clone()),
    )
}

/// Tags cannot have the plus sign of a version, so Helm pushes an underscore instead.
fn chart_version(tag: &Tag) -> Option<String> {
    let version = tag.as_str().replace('_', "+");
    let is_valid = semver::Version::parse(version.strip_prefix('v').unwrap_or(&version)).is_ok();
    is_valid.then_some(version)
}

pub(crate) fn pull_commands(
    frame: &Frame,
    name: &Name,
    reference: &Reference,
    kind: &ArtifactKind,
) -> PullCommands {
    let image = format!("{}/{}", frame.host, reference.in_repository(name));
    // `plain` is the client's option for a registry without TLS.
    let command = |client, pull: &str, plain: &str| {
        let plain = if frame.is_plain_http { plain } else { "" };
        let text = format!("{pull} {plain}{image}");
        PullCommand { client, text }
    };

    let suits_ollama = reference.tag().is_some() && name.as_str().matches('/').count() == 1;
    let mut commands = PullCommands::default();
    commands.usual = match kind {
        ArtifactKind::Image | ArtifactKind::Index => {
            commands.others = vec![
                command("podman", "podman pull", "--tls-verify=false "),
                command("containerd", "ctr images pull", "--plain-http "),
            ];
            vec![command("docker", "docker pull", "")]
        }
        ArtifactKind::HelmChart => helm_commands(frame, name, reference).into(),
        ArtifactKind::HelmLibrary => {
            let [_install, pull] = helm_commands(frame, name, reference);
            vec![pull]
        }
        // `oras pull` would write nothing.
        ArtifactKind::Nameless => {
            let mut copy = command("oras", "oras cp --to-oci-layout", "--from-plain-http ");
            copy.text.push_str(" artifact");
            vec![copy]
        }
        ArtifactKind::Model(ModelFormat::Ollama) if !suits_ollama => {
            commands.remark = Some(
                "Ollama pulls only names of the form `HOST/NAMESPACE/MODEL:TAG`. To pull this model with Ollama, copy it to such a name.",
            );
            Vec::new()
        }
        ArtifactKind::Model(format) => vec![match format {
            ModelFormat::Ollama => command("ollama", "ollama pull", "--insecure "),
            ModelFormat::ModelPack => command("modctl", "modctl pull", "--plain-http "),
            ModelFormat::Docker => command("docker", "docker model pull", ""),
        }],
        ArtifactKind::Other(_) => vec![command("oras", "oras pull", "--plain-http ")],
    };
    commands
}

fn helm_commands(frame: &Frame, name: &Name, reference: &Reference) -> [PullCommand; 2] {
    let host = &frame.host;
    let mut chart = match reference.tag().and_then(chart_version) {
        Some(version) => format!("oci://{host}/{name} --version {version}"),
        None => format!("oci://{host}/{}", reference.in_repository(name)),
    };
    chart.extend(frame.is_plain_http.then_some(" --plain-http"));

    let last_part = name.as_str().rsplit('/').next().unwrap_or_default();
    let release = format!("{:.RELEASE_NAME$}", last_part.replace(['_', '.'], "-"));
    let release = release.trim_end_matches('-');

    let texts = [
        format!("helm install {release} {chart}"),
        format!("helm pull {chart}"),
    ];
    let client = "helm";
    texts.map(|text| PullCommand { client, text })
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use roadstead_oci::Algorithm;

    use super::*;

    #[test]
    fn commands_fit_the_content_and_the_connection() {
        let mut frame = Frame {
            base: "/ui".to_owned(),
            host: "r.example:5000".to_owned(),
            is_plain_http: true,
            user: None,
            shows_tokens: false,
            has_login: false,
            shows_status: false,
            administered: None,
            is_deletion_off: false,
            form_token: String::new(),
            form_id: String::new(),
            related: Vec::new(),
            has_history: false,
            now: SystemTime::UNIX_EPOCH,
        };
        let name = "a/b_c".parse().unwrap();
        let tag = Reference::Tag("1.0.0_x".parse().unwrap());
        let texts = |frame: &Frame, kind: &ArtifactKind| -> Vec<String> {
            let commands = pull_commands(frame, &name, &tag, kind);
            let all = commands.usual.into_iter().chain(commands.others);
            all.map(|command| command.text).collect()
        };

        assert_eq!(
            texts(&frame, &ArtifactKind::Index),
            [
                "docker pull r.example:5000/a/b_c:1.0.0_x",
                "podman pull --tls-verify=false r.example:5000/a/b_c:1.0.0_x",
                "ctr images pull --plain-http r.example:5000/a/b_c:1.0.0_x",
            ]
        );
        frame.is_plain_http = false;
        assert_eq!(
            texts(&frame, &ArtifactKind::HelmChart),
            [
                "helm install b-c oci://r.example:5000/a/b_c --version 1.0.0+x",
                "helm pull oci://r.example:5000/a/b_c --version 1.0.0+x",
            ]
        );
        assert_eq!(
            texts(&frame, &ArtifactKind::Other(String::new())),
            ["oras pull r.example:5000/a/b_c:1.0.0_x"]
        );
    }

    #[test]
    fn a_chart_is_named_by_a_version_or_else_by_its_digest() {
        let digest = Digest::of(Algorithm::Sha256, b"chart");
        let tags = ["latest", "stable", "1.2.0"].map(|tag| tag.parse::<Tag>().unwrap());
        let usable =
            |tags: &[Tag]| usable_reference(&ArtifactKind::HelmChart, tags.iter(), &digest);

        assert_eq!(usable(&tags), Reference::Tag(tags[2].clone()));
        assert_eq!(usable(&tags[..2]), Reference::Digest(digest.clone()));
    }
}
