//! Writes the bucket to a directory, so that `compare` can ask two releases what they would collect.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::UNIX_EPOCH;

use serde_json::json;

use crate::settings::Settings;
use crate::site::Site;
use crate::world::clock;

/// Makes a directory whose name is the simulated time in seconds since 1970. It has `config.json` and `storage`.
pub(crate) fn write(site: &Site, settings: &Settings, below: &Path) -> io::Result<()> {
    let seconds = clock::date()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let directory = below.join(seconds.to_string());
    let root = directory.join("storage");
    fs::create_dir_all(&root)?;

    let mut config = settings.drawn_sections();
    config["version"] = json!(0.1);
    config["storage"] = json!({"filesystem": {"rootdirectory": root}});
    fs::write(directory.join("config.json"), config.to_string())?;

    let bucket = site.cluster.bucket.lock();
    for prefix in [
        "docker/",
        "roadstead/journal/",
        "roadstead/replication/",
        "roadstead/retention/",
    ] {
        for key in bucket.keys_below(prefix) {
            let path = root.join(key);
            fs::create_dir_all(path.parent().unwrap_or(&root))?;
            fs::write(&path, bucket.content(key).cloned().unwrap_or_default())?;
            File::open(&path)?.set_modified(bucket.modified(key).unwrap_or(UNIX_EPOCH))?;
        }
    }
    Ok(())
}
