//! `roadstead replication`.

use roadstead_oci::{Digest, Name, Tag};
use roadstead_util::counted;
use serde::{Deserialize, Serialize};

/// A command of an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Request {
    /// Compares everything with this peer, or with all peers, and retries failed images.
    Compare { peer: Option<String> },
    /// Follows the deletions that wait because of their number.
    Confirm { peer: String },
    /// Lets a peer's change replace an immutable tag.
    Accept { repository: Name, tag: Tag },
    /// Gives the tag back to an image that lost it in a conflict; without a digest, to the last one.
    Restore {
        repository: Name,
        tag: Tag,
        digest: Option<Digest>,
        #[serde(skip_serializing_if = "Option::is_none")]
        user: Option<String>,
    },
    /// Copies these tags and digests again, although they were removed or deleted at this site.
    Fetch {
        repository: Name,
        references: Vec<String>,
    },
}

/// The result of a command.
#[derive(Debug, PartialEq, Eq, derive_more::Display, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RequestOutcome {
    #[display("a full comparison has begun; `roadstead replication status` shows its results")]
    Comparing,
    #[display("this site follows {} of {peer} now; `roadstead retention restore` undoes that", counted(*deletions, "deletion", "deletions"))]
    Confirmed { peer: String, deletions: u64 },
    #[display("{repository}:{tag} takes the change of {peer} now")]
    Accepted {
        repository: Name,
        tag: Tag,
        peer: String,
    },
    #[display("{repository}:{tag} is {digest} again")]
    Restored {
        repository: Name,
        tag: Tag,
        digest: Digest,
    },
    #[display("this site fetches images of {repository} again")]
    Fetching { repository: Name },
}
