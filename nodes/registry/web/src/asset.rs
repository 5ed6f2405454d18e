//! Files that pages refer to.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// A file that is part of the program.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Asset {
    pub name: &'static str,
    pub media_type: &'static str,
    pub content: &'static str,
}

static ALL: [Asset; 3] = [
    Asset {
        name: "style.css",
        media_type: "text/css; charset=utf-8",
        content: include_str!("../assets/style.css"),
    },
    Asset {
        name: "script.js",
        media_type: "text/javascript; charset=utf-8",
        content: include_str!("../assets/script.js"),
    },
    Asset {
        name: "icon.svg",
        media_type: "image/svg+xml",
        content: include_str!("../assets/icon.svg"),
    },
];

impl Asset {
    pub(crate) fn find(name: &str) -> Option<&'static Self> {
        ALL.iter().find(|asset| asset.name == name)
    }

    /// Changes with the content: browsers keep a file forever, and nodes of two releases may serve one page.
    pub(crate) fn version(&self) -> String {
        let mut hasher = DefaultHasher::new();
        self.content.hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    }
}
