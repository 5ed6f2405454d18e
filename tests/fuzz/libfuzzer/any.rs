//! Drives the target that `ROADSTEAD_FUZZ` names. One program for all is linked once.

#![no_main]

use std::sync::LazyLock;

use roadstead_fuzz::{TARGETS, Target};

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("ROADSTEAD_FUZZ").expect("ROADSTEAD_FUZZ");
    let found = TARGETS.iter().find(|it| it.0 == name);
    found.expect("ROADSTEAD_FUZZ names a target").1
});

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    TARGET(bytes);
});
