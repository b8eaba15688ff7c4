//! Sends traces of requests to an OpenTelemetry collector.

use std::time::Duration;

use opentelemetry::{KeyValue, global};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};

use crate::config::TraceConfig;

/// Time in which the last traces must be sent before the process ends.
const LAST_TRACES: Duration = Duration::from_secs(2);

/// Running exporter.
pub(crate) struct Traces(SdkTracerProvider);

impl Traces {
    /// Starts the exporter. Must be called in a runtime, which sends the traces.
    ///
    /// # Errors
    /// Returns an error if the URL cannot be used.
    pub(crate) fn start(config: &TraceConfig, member: &str) -> Result<Self, String> {
        let exporter = SpanExporter::builder()
            .with_tonic()
            .with_endpoint(&config.url);
        let exporter = exporter.build().map_err(|error| error.to_string())?;
        let by_chance = Sampler::TraceIdRatioBased(f64::from(config.per_million) / 1e6);
        let resource = Resource::builder()
            .with_service_name("kvorum")
            .with_attribute(KeyValue::new("service.instance.id", member.to_owned()));

        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_sampler(Sampler::ParentBased(Box::new(by_chance)))
            .with_resource(resource.build())
            .build();
        global::set_text_map_propagator(TraceContextPropagator::new());
        global::set_tracer_provider(provider.clone());
        Ok(Self(provider))
    }

    /// Sends the last traces.
    pub(crate) async fn stop(self) {
        // It blocks, and this runtime must go on sending meanwhile.
        let stopped =
            tokio::task::spawn_blocking(move || self.0.shutdown_with_timeout(LAST_TRACES));
        if let Ok(Err(error)) = stopped.await {
            tracing::warn!(%error, "the last traces may be lost");
        }
    }
}
