//! Content that the garbage collection keeps while a client reads it.

use std::ops::Range;
use std::sync::Arc;

use futures::StreamExt as _;
use roadstead_storage_driver::{ByteStream, FileContent, OpenFile};

use crate::in_flight::InFlightGuard;

/// Keeps the request registered as in flight until the client has the content, so that no collection removes it.
#[derive(Debug)]
struct HeldContent {
    content: Box<dyn FileContent>,
    in_flight: Arc<InFlightGuard>,
}

impl FileContent for HeldContent {
    fn duplicate(&self) -> Option<Box<dyn FileContent>> {
        let (content, in_flight) = (self.content.duplicate()?, Arc::clone(&self.in_flight));
        Some(Box::new(Self { content, in_flight }))
    }

    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        let Self { content, in_flight } = *self;
        let held = content.read(range).inspect(move |_piece| {
            let _until_the_end = &in_flight;
        });
        held.boxed()
    }
}

/// Protects a bucket's object from collections while it is read. An open local file survives its removal anyway.
pub(super) fn held(opened: OpenFile, in_flight: Option<Arc<InFlightGuard>>) -> OpenFile {
    match in_flight {
        Some(in_flight) if opened.object.file().is_none() => {
            let content = opened.object;
            let object = Box::new(HeldContent { content, in_flight });
            OpenFile { object, ..opened }
        }
        _ => opened,
    }
}
