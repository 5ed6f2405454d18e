//! The commands that pull an image.

use roadstead_oci::{Name, Reference};

use crate::frame::Frame;
use crate::manifest::{ArtifactKind, ModelFormat};

/// A command of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PullCommand {
    pub(crate) client: &'static str,
    pub(crate) text: String,
}

/// The commands for the clients that understand this kind of content.
pub(crate) fn pull_commands(
    frame: &Frame,
    name: &Name,
    reference: &Reference,
    kind: &ArtifactKind,
) -> Vec<PullCommand> {
    let image = format!("{}/{}", frame.host, reference.in_repository(name));
    // `plain` is the client's option for a registry without TLS.
    let command = |client, pull: &str, plain: &str| {
        let plain = if frame.is_plain_http { plain } else { "" };
        let text = format!("{pull} {plain}{image}");
        PullCommand { client, text }
    };
    // Ollama's names are HOST/NAMESPACE/MODEL:TAG, and nothing else.
    let suits_ollama = reference.tag().is_some() && name.as_str().matches('/').count() == 1;
    match kind {
        ArtifactKind::Image | ArtifactKind::Index => vec![
            command("docker", "docker pull", ""),
            command("podman", "podman pull", "--tls-verify=false "),
            command("containerd", "ctr images pull", "--plain-http "),
        ],
        ArtifactKind::HelmChart => {
            // Tags cannot have the plus sign of a version, so Helm pushes an underscore instead.
            let mut text = match reference.tag().map(|it| it.as_str().replace('_', "+")) {
                Some(it) => format!("helm pull oci://{}/{name} --version {it}", frame.host),
                None => format!("helm pull oci://{image}"),
            };
            text.extend(frame.is_plain_http.then_some(" --plain-http"));
            vec![PullCommand {
                client: "helm",
                text,
            }]
        }
        ArtifactKind::Model(format) => match format {
            ModelFormat::Ollama if !suits_ollama => Vec::new(),
            ModelFormat::Ollama => vec![command("ollama", "ollama pull", "--insecure ")],
            ModelFormat::ModelPack => vec![command("modctl", "modctl pull", "--plain-http ")],
            ModelFormat::Docker => vec![command("docker", "docker model pull", "")],
        },
        ArtifactKind::Other(_) => vec![command("oras", "oras pull", "--plain-http ")],
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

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
            has_history: false,
            now: SystemTime::UNIX_EPOCH,
        };
        let (name, tag) = (
            "a/b".parse().unwrap(),
            Reference::Tag("1_x".parse().unwrap()),
        );
        let texts = |frame: &Frame, kind: &ArtifactKind| -> Vec<String> {
            let commands = pull_commands(frame, &name, &tag, kind);
            commands.into_iter().map(|command| command.text).collect()
        };
        assert_eq!(
            texts(&frame, &ArtifactKind::Index),
            [
                "docker pull r.example:5000/a/b:1_x",
                "podman pull --tls-verify=false r.example:5000/a/b:1_x",
                "ctr images pull --plain-http r.example:5000/a/b:1_x",
            ]
        );
        frame.is_plain_http = false;
        assert_eq!(
            texts(&frame, &ArtifactKind::HelmChart),
            ["helm pull oci://r.example:5000/a/b --version 1+x"]
        );
        assert_eq!(
            texts(&frame, &ArtifactKind::Other(String::new())),
            ["oras pull r.example:5000/a/b:1_x"]
        );
    }
}
