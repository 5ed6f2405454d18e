//! The result of a comparison with a peer.

use std::collections::BTreeSet;
use std::fmt;

use roadstead_oci::{Digest, Name};
use roadstead_util::counted;
use serde::Serialize;

use crate::record::Key;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    pub peer: String,
    pub repositories: Vec<RepositoryReport>,
    /// Why some images were not compared.
    pub failures: Vec<String>,
    /// The peer has no feed, so its images without a tag are unknown.
    pub listed_only: bool,
    /// The first images that the peer blocks. They are no difference.
    pub blocked: BTreeSet<String>,
    /// For the status.
    #[serde(skip)]
    pub loss: Option<String>,
    /// The text also has the repositories without a remark or a prefix.
    #[serde(skip)]
    pub(super) lists_all: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RepositoryReport {
    /// Its name at the peer.
    pub remote: Name,
    /// Its name at this site.
    pub local: Name,
    /// The peer's selected tags.
    pub tags: usize,
    pub referrers: usize,
    /// Further manifests that the peer keeps without a tag, such as platforms.
    pub untagged: usize,
    /// Selected tags that the peer lacks. They are no difference: this site only pulls.
    pub only_here: usize,
    /// The peer's tags that this site's retention has removed, and that no use keeps at the peer. They are no difference either.
    pub removed_here: usize,
    pub differences: Vec<Difference>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// `name:tag` or `name@digest`, with the name at this site.
    pub image: String,
    /// The peer's.
    pub digest: Digest,
    #[serde(flatten)]
    pub kind: DifferenceKind,
    /// A client has deleted the tag here, so the peer's is not fetched again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deleted_here: bool,
    #[serde(skip)]
    pub(super) key: Key,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum DifferenceKind {
    Missing,
    /// The tag has another image at this site.
    Different {
        here: Digest,
    },
    /// This manifest or blob of the image is missing or damaged at this site.
    Incomplete {
        part: Digest,
    },
}

impl Report {
    /// Whether every selected image was compared.
    pub fn is_complete(&self) -> bool {
        self.failures.is_empty()
    }

    /// Whether this site has every selected image of the peer.
    pub fn is_equal(&self) -> bool {
        self.is_complete() && self.sum(|it| it.differences.len()) == 0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sum(|it| it.tags + it.untagged) == 0
    }

    fn sum(&self, number: impl Fn(&RepositoryReport) -> usize) -> usize {
        self.repositories.iter().map(number).sum()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for repository in &self.repositories {
            let remarks =
                repository.differences.len() + repository.only_here + repository.removed_here;
            if self.lists_all || remarks > 0 || repository.local != repository.remote {
                writeln!(f, "{repository}")?;
            }
            for difference in &repository.differences {
                writeln!(f, "  {difference}")?;
            }
        }
        if self.listed_only {
            writeln!(
                f,
                "note: {} can only be listed, so its images without a tag were not compared",
                self.peer
            )?;
        }
        for image in &self.blocked {
            writeln!(f, "note: {image} is blocked at the peer, and was left out")?;
        }
        for failure in &self.failures {
            writeln!(f, "error: {failure}")?;
        }
        write!(
            f,
            "peer {}: {}, {}, {}: ",
            self.peer,
            counted(self.repositories.len(), "repository", "repositories"),
            counted(self.sum(|it| it.tags), "tag", "tags"),
            counted(self.sum(|it| it.referrers), "referrer", "referrers"),
        )?;
        let differences = self.sum(|it| it.differences.len());
        let differences = counted(differences, "difference", "differences");
        if !self.is_complete() {
            write!(f, "{differences}, but the comparison is incomplete")
        } else if self.is_empty() {
            f.write_str("the rules select no image that the login sees")
        } else {
            f.write_str(&differences)
        }
    }
}

impl fmt::Display for RepositoryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.remote)?;
        if self.local != self.remote {
            write!(f, " -> {}", self.local)?;
        }
        write!(f, ": {}", counted(self.tags, "tag", "tags"))?;
        if self.referrers > 0 {
            write!(f, ", {}", counted(self.referrers, "referrer", "referrers"))?;
        }
        if self.only_here > 0 {
            write!(f, "; {} only here", counted(self.only_here, "tag", "tags"))?;
        }
        if self.removed_here > 0 {
            let removed = counted(self.removed_here, "tag", "tags");
            write!(f, "; {removed} removed here by retention")?;
        }
        Ok(())
    }
}

impl Difference {
    pub(super) fn is_other_image(&self) -> bool {
        matches!(self.kind, DifferenceKind::Different { .. })
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { image, digest, .. } = self;
        match &self.kind {
            DifferenceKind::Missing if self.deleted_here => write!(
                f,
                "{image} is missing here, since a client has deleted it; delete it at the peer, too, or run `roadstead replication fetch {image}`"
            ),
            DifferenceKind::Missing => write!(f, "{image} is missing here"),
            DifferenceKind::Different { here } => {
                write!(f, "{image} is {digest} at the peer, and {here} here")
            }
            DifferenceKind::Incomplete { part } => {
                write!(
                    f,
                    "{image} is incomplete here: {part} is missing or damaged"
                )
            }
        }
    }
}
