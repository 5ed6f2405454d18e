//! Reads and searches the manual that is installed with the program.

use std::path::PathBuf;
use std::sync::LazyLock;

use crate::path::is_manual_file;

/// The table of contents, which names every subject.
const SUMMARY: &str = "SUMMARY.md";

/// `None` for a program that came without it.
static DIRECTORY: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    let shared = roadstead_config::data_directories().into_iter();
    let mut candidates = shared.map(|directory| directory.join("doc/roadstead/docs"));
    candidates.find(|directory| directory.is_dir())
});

/// A page that has all words of a search.
#[derive(Debug)]
pub(crate) struct FoundPage {
    pub file: String,
    pub title: String,
}

pub(crate) fn is_installed() -> bool {
    DIRECTORY.is_some()
}

/// `file` has no directory.
pub(crate) async fn read(file: &str) -> Option<Vec<u8>> {
    tokio::fs::read(DIRECTORY.as_ref()?.join(file)).await.ok()
}

/// The first heading of a page.
pub(crate) fn title(text: &str) -> String {
    let heading = text.lines().find_map(|line| line.strip_prefix("# "));
    heading.unwrap_or("Manual").replace('`', "")
}

/// The pages that have all these words, those with the most mentions first.
pub(crate) async fn search(words: &str) -> Vec<FoundPage> {
    let words = words.to_lowercase();
    let mut found = Vec::new();
    for file in pages().await {
        let text = read(&file).await.unwrap_or_default();
        let text = String::from_utf8_lossy(&text);

        let lower = text.to_lowercase();
        let mentions = words
            .split_whitespace()
            .map(|word| lower.matches(word).count());
        if let Some(mentions @ 1..) = mentions.min() {
            let title = title(&text);
            found.push((mentions, FoundPage { file, title }));
        }
    }

    found.sort_by(|one, other| (other.0, &one.1.file).cmp(&(one.0, &other.1.file)));
    found.into_iter().map(|(_, page)| page).collect()
}

async fn pages() -> Vec<String> {
    let mut pages = Vec::new();
    if let Some(directory) = &*DIRECTORY
        && let Ok(mut entries) = tokio::fs::read_dir(directory).await
    {
        while let Ok(Some(entry)) = entries.next_entry().await {
            let is_text = entry
                .path()
                .extension()
                .is_some_and(|ending| ending == "md");
            let file = entry.file_name().to_string_lossy().into_owned();
            if is_text && is_manual_file(&file) && file != SUMMARY {
                pages.push(file);
            }
        }
    }
    pages
}
