//! Masks tokens in spans, on the exporter's thread.

use std::borrow::Cow;
use std::time::Duration;

use opentelemetry::trace::Status;
use opentelemetry::{KeyValue, Value};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use roadstead_util::mask_tokens;

#[derive(Debug)]
pub(super) struct MaskingExporter<E>(pub(super) E);

impl<E: SpanExporter> SpanExporter for MaskingExporter<E> {
    async fn export(&self, mut batch: Vec<SpanData>) -> OTelSdkResult {
        for span in &mut batch {
            mask_attributes(&mut span.attributes);
            for event in &mut span.events.events {
                event.name = mask_tokens(&event.name).into_owned().into();
                mask_attributes(&mut event.attributes);
            }
            if let Status::Error { description } = &mut span.status {
                *description = mask_tokens(description).into_owned().into();
            }
        }
        self.0.export(batch).await
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.0.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.0.set_resource(resource);
    }
}

fn mask_attributes(attributes: &mut [KeyValue]) {
    for attribute in attributes {
        if let Value::String(text) = &attribute.value
            && let Cow::Owned(masked) = mask_tokens(text.as_str())
        {
            attribute.value = masked.into();
        }
    }
}
