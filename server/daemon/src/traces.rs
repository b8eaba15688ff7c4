//! Exports request traces to an OpenTelemetry collector.

use std::time::Duration;

use anyhow::Result;
use hyper_util::rt::TokioIo;
use opentelemetry::{KeyValue, global};
use opentelemetry_otlp::{SpanExporter, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use tonic::transport::{Endpoint, Uri};

use crate::config::TraceConfig;

const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for exporting the remaining spans at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Running exporter.
pub(crate) struct Traces(SdkTracerProvider);

impl Traces {
    /// Starts the exporter. Must be called within the Tokio runtime that is to send the traces.
    pub(crate) fn start(config: &TraceConfig, member: &str) -> Result<Self> {
        let connector = tower::service_fn(|uri: Uri| async move {
            let server = format!(
                "{}:{}",
                uri.host().unwrap_or_default(),
                uri.port_u16().unwrap_or(80)
            );
            kvorum_net::connect(&server).await.map(TokioIo::new)
        });
        let channel = Endpoint::from_shared(config.url.clone())?
            .connect_timeout(EXPORT_TIMEOUT)
            .timeout(EXPORT_TIMEOUT)
            .connect_with_connector_lazy(connector);
        let exporter = SpanExporter::builder()
            .with_tonic()
            .with_channel(channel)
            .build()?;

        let sampler = Sampler::TraceIdRatioBased(f64::from(config.per_million) / 1e6);
        let resource = Resource::builder()
            .with_service_name("kvorum")
            .with_attribute(KeyValue::new("service.instance.id", member.to_owned()));

        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_sampler(Sampler::ParentBased(Box::new(sampler)))
            .with_resource(resource.build())
            .build();
        global::set_text_map_propagator(TraceContextPropagator::new());
        global::set_tracer_provider(provider.clone());
        Ok(Self(provider))
    }

    /// Flushes the remaining spans.
    pub(crate) async fn stop(self) {
        // Shutdown blocks, and this runtime must keep running to send the spans.
        let stopped =
            tokio::task::spawn_blocking(move || self.0.shutdown_with_timeout(SHUTDOWN_TIMEOUT));
        if let Ok(Err(error)) = stopped.await {
            tracing::warn!(%error, "failed to flush traces");
        }
    }
}
