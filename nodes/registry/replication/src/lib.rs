//! Replication: a site pulls images from its peers by rules, and reads through to them what has not arrived.

mod backlog;
mod commands;
mod copy;
mod deleted;
mod deletion_limit;
mod feed;
mod inbox;
mod inspect;
mod leader;
mod listed_offers;
mod listing;
mod offer;
mod peer;
mod peer_copies;
mod pull;
mod read_through;
mod record;
mod records;
mod report;
mod rules;
mod site;
mod status;
mod status_view;
mod tokens;
pub mod version;
mod wanted;
mod writer;

pub use commands::{RequestError, RequestQueue};
pub use copy::{CopiedImage, Copier, CopyError, PeerRepairs, offer_repairs};
pub use feed::{FeedPage, PATH as FEED_PATH, restoration_stay};
pub use inspect::{
    Arrival, Difference, DifferenceKind, Fetched, Report, RepositoryReport, WantedImage, arrival,
    fetch, preview, verify,
};
pub use listing::PRODUCT;
pub use peer::{InvalidPeer, Peer, PeerRepository, is_peer_agent};
pub use peer_copies::PeerCopies;
pub use read_through::{Purpose, ReadThrough};
pub use records::{OriginalPush, Records};
pub use report::{PeerReport, PeerState, SiteReport};
pub use rules::{PullRules, Selection, TagChoice};
pub use site::Replication;
pub use status::{
    Conflict, FailedImage, PeerStatus, SiteStatus, SourceKind, StatusBoard, loss_record,
};
pub use tokens::{PATH as TOKENS_PATH, TOKENS_WAIT, tokens_refusal};
