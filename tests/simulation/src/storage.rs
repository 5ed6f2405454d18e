//! The storage of a history: a bucket in memory, or a real directory.

pub(crate) mod bucket;
pub(crate) mod directory;
pub(crate) mod traffic;

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use roadstead_objects::ObjectDriver;
use roadstead_storage_driver::{Driver, FilesystemDriver};
use serde_json::{Value, json};

use crate::world::{Address, clock, scratch};
use bucket::SharedBucket;
use traffic::SharedTraffic;

#[derive(Debug, Clone)]
pub(crate) struct Storage {
    pub(crate) traffic: SharedTraffic,
    medium: Medium,
}

#[derive(Debug, Clone)]
enum Medium {
    Bucket(SharedBucket),
    Directory(PathBuf),
}

impl Storage {
    pub(crate) fn empty(is_directory: bool) -> Self {
        let medium = if is_directory {
            Medium::Directory(scratch::new_directory())
        } else {
            Medium::Bucket(SharedBucket::default())
        };
        Self {
            traffic: SharedTraffic::default(),
            medium,
        }
    }

    pub(crate) fn bucket(&self) -> &SharedBucket {
        match &self.medium {
            Medium::Bucket(bucket) => bucket,
            Medium::Directory(_) => panic!("this storage is a directory"),
        }
    }

    /// The name and the settings of its driver, in a configuration.
    pub(crate) fn section(&self) -> (&'static str, Value) {
        match &self.medium {
            Medium::Bucket(_) => ("s3", json!({"bucket": "images", "region": "us-east-1"})),
            Medium::Directory(root) => ("filesystem", json!({"rootdirectory": root})),
        }
    }

    pub(crate) fn connect_to_bucket(&self, from: Address) -> ObjectDriver {
        bucket::connect(from, self.bucket(), &self.traffic)
    }

    /// The driver of an operator's command.
    pub(crate) fn connect(&self) -> Arc<dyn Driver> {
        match &self.medium {
            Medium::Bucket(_) => Arc::new(self.connect_to_bucket(Address::Client)),
            Medium::Directory(root) => {
                let driver = FilesystemDriver::open(root).expect("a scratch directory");
                let clock = Arc::new(clock::date);
                directory::connect(Address::Client, driver, clock, &self.traffic)
            }
        }
    }

    /// Reads a file without a request, for the checks.
    pub(crate) fn content(&self, key: &str) -> Option<Bytes> {
        match &self.medium {
            Medium::Bucket(bucket) => bucket.lock().content(key).cloned(),
            Medium::Directory(root) => std::fs::read(root.join(key)).ok().map(Bytes::from),
        }
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        match &self.medium {
            Medium::Bucket(bucket) => bucket.lock().content(key).is_some(),
            Medium::Directory(root) => root.join(key).is_file(),
        }
    }

    /// All files below a directory, in order. `prefix` ends with a slash.
    pub(crate) fn keys_below(&self, prefix: &str) -> Vec<String> {
        match &self.medium {
            Medium::Bucket(bucket) => bucket.lock().keys_below(prefix).cloned().collect(),
            Medium::Directory(root) => directory::files_below(root, prefix),
        }
    }
}
