//! An image, a chart or a model: what it is, what is attached to it, and what it consists of.

mod state;

use std::time::SystemTime;

use askama::Template;
use roadstead_oci::{Digest, Name, Reference, Tag};

use super::last_part;
use super::marks::{Attached, ImageTags, Mark};
use crate::about::About;
use crate::attachment::{AttachedFile, Attachment, AttachmentKind, deciding_reports, label};
use crate::commands::{PullCommand, PullCommands, pull_commands, usable_reference};
use crate::config::{ImageConfig, ImageProperty};
use crate::format;
use crate::frame::Frame;
use crate::manifest::{ArtifactKind, ContentLink, PageManifest};
use crate::path::PagePath;
use crate::report::{Evidence, Report};
use crate::statement::ATTESTATION_BYTES;
use crate::text::{NAME, shown};

pub(crate) use state::{ImagePast, ParentImage, Parents};

/// Rows of each table. Layers and annotations can be as long as a manifest.
const ROWS: usize = 500;

/// In the view of a platform, the part of an attachment of its index.
pub(crate) const WHOLE_INDEX: &str = "all platforms";

/// The displayed details of one image.
#[derive(Debug)]
pub(crate) struct ImageContent {
    pub digest: Digest,
    pub tags: ImageTags,
    /// Whether the repository has too many tags to read them for each view.
    pub is_large: bool,
    pub(crate) are_tags_known: bool,
    pub(crate) media_type: String,
    /// When the tag was moved to this image, or else when the manifest was pushed.
    pub(crate) pushed: Option<SystemTime>,
    pub(crate) pushed_by: Option<String>,
    pub(crate) pulled: Option<SystemTime>,
    /// `None` for manifests of formats that the page cannot read.
    pub(crate) manifest: Option<PageManifest>,
    /// For an index, that of its first platform.
    pub(crate) config: Option<ImageConfig>,
    pub(crate) about: About,
    pub(crate) platforms: Vec<PlatformRow>,
    /// The kind whose clients pull it.
    pub(crate) pulled_as: ArtifactKind,
    pub(crate) parents: Parents,
    /// A sentence about each limit that reading the image has reached.
    pub(crate) limits: Vec<String>,
    /// The manifest that this one is attached to.
    pub(crate) subject: Option<Digest>,
    pub(crate) attachments: Vec<Attachment>,
    /// The number of further attachments.
    pub(crate) unlisted: usize,
    /// A later visit may find more attachments or findings.
    pub(crate) is_incomplete: bool,
}

#[derive(Debug)]
pub(crate) struct PlatformRow {
    pub(crate) digest: Digest,
    pub(crate) platform: String,
    pub(crate) size: Option<u64>,
    pub(crate) is_stored: bool,
}

#[derive(Debug, Template)]
#[template(path = "image.html")]
pub(crate) struct ImageView<'a> {
    pub frame: &'a Frame,
    pub name: Name,
    /// As in the path: a tag or a digest.
    pub reference: Reference,
    pub image: ImageContent,
    /// For an image without a tag, if the visitor may see its history.
    pub past: Option<ImagePast>,
    /// The mirrored registry, if the repository is a cache.
    pub mirror: Option<String>,
    pub may_delete: bool,
}

/// A row of the table of layers: a step of the build, a layer, or both.
#[derive(Debug)]
struct LayerRow<'a> {
    text: String,
    layer: Option<&'a ContentLink>,
}

/// The counts of a report, with the attachment that has them.
#[derive(Debug)]
struct Scan<'a> {
    report: &'a Report,
    attachment: &'a Attachment,
    time: Option<SystemTime>,
}

impl ImageContent {
    pub(crate) fn new(digest: Digest, media_type: String) -> Self {
        Self {
            digest,
            tags: ImageTags::default(),
            is_large: false,
            are_tags_known: false,
            media_type,
            pushed: None,
            pushed_by: None,
            pulled: None,
            manifest: None,
            config: None,
            about: About::default(),
            platforms: Vec::new(),
            pulled_as: ArtifactKind::Image,
            parents: Parents::default(),
            limits: Vec::new(),
            subject: None,
            attachments: Vec::new(),
            unlisted: 0,
            is_incomplete: false,
        }
    }
}

impl Attachment {
    /// Whether its download is the SBOM inside the attestation.
    fn is_unpacked(&self) -> bool {
        let is_small = |file: &AttachedFile| file.size <= ATTESTATION_BYTES as u64;
        self.is_wrapped
            && self.kind == AttachmentKind::Sbom
            && self.file.as_ref().is_some_and(is_small)
    }

    fn is_too_large_to_unpack(&self) -> bool {
        self.is_wrapped && self.kind == AttachmentKind::Sbom && !self.is_unpacked()
    }

    fn title(&self) -> String {
        match &self.report {
            Some(report) => format!("Vulnerability report ({})", report.scanner),
            None => self.label.clone(),
        }
    }
}

impl ImageView<'_> {
    fn title(&self) -> String {
        image_title(&self.name, &self.reference)
    }

    fn manifest(&self) -> Option<&PageManifest> {
        self.image.manifest.as_ref()
    }

    fn kind(&self) -> &ArtifactKind {
        self.manifest().map_or(&ArtifactKind::Image, |it| &it.kind)
    }

    fn label(&self) -> String {
        self.manifest()
            .map_or_else(|| self.image.media_type.clone(), label)
    }

    fn marks(&self) -> Vec<Mark> {
        let ImageContent {
            attachments,
            platforms,
            tags,
            ..
        } = &self.image;
        let is_signed = |part: Option<&str>| {
            let mut signatures = attachments
                .iter()
                .filter(|it| it.kind == AttachmentKind::Signature);
            signatures.any(|it| it.part.as_deref() == part)
        };
        let all = self.image.manifest.iter().flat_map(PageManifest::platforms);
        let are_all_signed = !platforms.is_empty()
            && platforms.len() == all.count()
            && platforms.iter().all(|it| is_signed(Some(&it.platform)));
        tags.marks(Attached {
            signature: is_signed(None) || is_signed(Some(WHOLE_INDEX)) || are_all_signed,
            ..Attached::of(attachments)
        })
    }

    fn other_tags(&self) -> Vec<&Tag> {
        let tags = self.image.tags.shown.iter();
        tags.filter(|it| Some(*it) != self.reference.tag())
            .collect()
    }

    fn commands(&self) -> PullCommands {
        let ImageContent {
            pulled_as,
            digest,
            tags,
            ..
        } = &self.image;

        // A page that was opened by digest pulls by digest.
        let tags = self
            .reference
            .tag()
            .map(|tag| std::iter::once(tag).chain(&tags.shown));
        let reference = usable_reference(pulled_as, tags.into_iter().flatten(), digest);
        let mut commands = pull_commands(self.frame, &self.name, &reference, pulled_as);

        if reference.tag().is_some() {
            let digest = Reference::Digest(digest.clone());
            let exact = pull_commands(self.frame, &self.name, &digest, pulled_as).usual;
            commands
                .others
                .extend(exact.into_iter().map(|it| PullCommand {
                    client: "by digest",
                    ..it
                }));
        }
        commands
    }

    /// The limits of reading the image, and those of the page's tables.
    fn limits(&self) -> Vec<String> {
        let (config, manifest) = (self.image.config.as_ref(), self.manifest());
        let lengths = [
            ("layers", manifest.map(|it| it.layers.len())),
            ("annotations", manifest.map(|it| it.annotations.len())),
            ("steps", self.own_config().map(|it| it.history.len())),
            ("settings", self.own_config().map(|it| it.settings.len())),
            ("labels", config.map(|it| it.labels.len())),
        ];
        let cut = lengths
            .into_iter()
            .filter(|(_, length)| *length > Some(ROWS));
        let cut = cut.map(|(items, _)| format!("Only the first {ROWS} {items} are listed."));
        self.image.limits.iter().cloned().chain(cut).collect()
    }

    /// The configuration, unless it is that of a platform below an index.
    fn own_config(&self) -> Option<&ImageConfig> {
        self.image
            .config
            .as_ref()
            .filter(|_| *self.kind() != ArtifactKind::Index)
    }

    fn platform(&self) -> Option<&str> {
        self.own_config()
            .map(|it| it.platform.as_str())
            .filter(|it| !it.is_empty())
    }

    fn built(&self) -> Option<SystemTime> {
        let of_config = self.image.config.as_ref().and_then(|it| it.created);
        of_config.or_else(|| self.manifest()?.created())
    }

    fn size(&self) -> Option<u64> {
        let manifest = self.manifest();
        manifest
            .filter(|it| it.kind != ArtifactKind::Index)
            .map(PageManifest::size)
    }

    fn scans(&self) -> Vec<Scan<'_>> {
        let attachments = &self.image.attachments;
        let scans = deciding_reports(attachments).into_iter().filter_map(|at| {
            let attachment = &attachments[at];
            let report = attachment.report.as_ref()?;
            Some(Scan {
                report,
                attachment,
                time: report.scanned.or(attachment.created),
            })
        });
        scans.collect()
    }

    fn has_ambiguous_scan(&self) -> bool {
        let scans = self.scans();
        scans
            .iter()
            .any(|it| it.report.evidence() != Evidence::Conclusive)
    }

    /// The platforms without a counted report, unless a report is about the whole image.
    fn unscanned(&self) -> Vec<&str> {
        let scans = self.scans();
        let has_report = |platform: &str| {
            let mut parts = scans.iter().map(|it| it.attachment.part.as_deref());
            parts.any(|part| part.is_none_or(|it| it == platform))
        };
        let platforms = self.image.platforms.iter().map(|it| it.platform.as_str());
        platforms.filter(|it| !has_report(it)).collect()
    }

    /// Whether the newest attachment that calls itself a report has no counts.
    fn has_uncounted_report(&self) -> bool {
        let mut all = self.image.attachments.iter();
        let newest = all.find(|it| it.kind == AttachmentKind::Report);
        !self.image.is_incomplete && newest.is_some_and(|it| it.report.is_none())
    }

    fn download(&self, file: &AttachedFile, manifest: &Digest) -> String {
        let path = PagePath::Download(self.name.clone(), file.digest.clone());
        format!("{}{path}?as={}&in={manifest}", self.frame.base, file.name)
    }

    /// The layers of other content than images, with their titles or types.
    fn files(&self) -> Vec<(String, AttachedFile)> {
        let manifest = self.manifest().filter(|it| it.kind != ArtifactKind::Image);
        let layers = manifest.into_iter().flat_map(|it| &it.layers).take(ROWS);
        let files = layers.map(|layer| {
            let kind = match layer.media_type.as_str() {
                "application/vnd.cncf.helm.chart.content.v1.tar+gzip" => "Chart archive",
                other => other
                    .strip_prefix("application/vnd.ollama.image.")
                    .unwrap_or(other),
            };
            let title = shown(layer.title().unwrap_or(kind), NAME);
            (title, AttachedFile::new(layer, last_part(&self.name)))
        });
        files.collect()
    }

    /// The steps of the build with their layers. Without a history that fits, the layers alone.
    fn layers(&self) -> Vec<LayerRow<'_>> {
        let manifest = self.manifest();
        let Some(manifest) = manifest.filter(|it| it.kind == ArtifactKind::Image) else {
            return Vec::new();
        };
        let history = self.own_config().map(|config| config.history.as_slice());
        let history = history.unwrap_or_default();
        let with_layer = history.iter().filter(|step| step.has_layer).count();
        let mut layers = manifest.layers.iter();
        if history.is_empty() || with_layer != manifest.layers.len() {
            return layers
                .take(ROWS)
                .map(|layer| LayerRow {
                    text: shown(&layer.media_type, NAME),
                    layer: Some(layer),
                })
                .collect();
        }
        let steps = history.iter().take(ROWS).map(|step| LayerRow {
            text: step.command.clone(),
            layer: step.has_layer.then(|| layers.next()).flatten(),
        });
        steps.collect()
    }

    /// The lists of named values, with their titles.
    fn setting_lists(&self) -> [(String, &[ImageProperty]); 3] {
        let (config, manifest) = (self.image.config.as_ref(), self.manifest());
        let labels =
            match config.filter(|it| self.own_config().is_none() && !it.platform.is_empty()) {
                Some(of_platform) => format!("Labels of {}", of_platform.platform),
                None => "Labels".to_owned(),
            };
        let lists = [
            ("Configuration", self.own_config().map(|it| &it.settings)),
            (labels.as_str(), config.map(|it| &it.labels)),
            ("Annotations", manifest.map(|it| &it.annotations)),
        ];
        lists.map(|(title, list)| {
            let list = list.map_or_default(Vec::as_slice);
            (title.to_owned(), &list[..list.len().min(ROWS)])
        })
    }
}

/// `app:v1`, or `app@` and the beginning of a digest.
pub(super) fn image_title(name: &Name, reference: &Reference) -> String {
    match reference {
        Reference::Tag(tag) => format!("{}:{tag}", last_part(name)),
        Reference::Digest(digest) => format!("{}@{}", last_part(name), format::short(digest)),
    }
}
