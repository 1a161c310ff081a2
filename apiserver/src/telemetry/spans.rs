//! Spans of requests, sent over OTLP to a collector.
//!
//! A sampled request gets a span that is named as in kube-apiserver. Its child spans cover the handler, cache reads, webhook
//! calls, storage transactions and the encoding of the response. Access reviews and calls to admission webhooks propagate the
//! trace. Token reviews do not, because the request's span begins after authentication.
//!
//! A client may send a trace context in the `traceparent` header. The request's span continues that trace only if the user is in
//! `system:masters` or `system:monitoring`. For other users, the span starts a new trace with a link to the client's, so that
//! untrusted clients cannot force sampling.
//!
//! At most 2048 spans are queued for the collector. Further spans are dropped, so that no request waits for the collector.
//!
//! kube-apiserver's span names and trusted groups:
//! <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/endpoints/filters/traces.go>

#[cfg(test)]
pub(crate) mod collector;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator as _};
use opentelemetry::trace::{
    FutureExt as _, Link, SpanBuilder, SpanContext, SpanKind, Status, TraceContextExt as _, Tracer as _,
    TracerProvider as _,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, Sampler, SdkTracer, SdkTracerProvider, SpanData,
    SpanExporter as Exporter,
};

use super::TelemetryError;
use super::settings::TracingSettings;
use crate::request::user::MASTERS;
use crate::request::{RequestInfo, UserInfo};

/// The name of this server in traces.
const SERVICE: &str = "drydock-apiserver";
/// Kubernetes' group for monitoring tools. The server continues a trace that one of its members sends.
const MONITORING_GROUP: &str = "system:monitoring";
/// The most spans that are queued for export.
const MAX_QUEUED_SPANS: usize = 2048;
/// How often the queued spans are exported. A full batch is exported sooner.
const BATCH_DELAY: Duration = Duration::from_secs(5);
/// Time limit of an export.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the shutdown waits for the last export.
const CLOSE_GRACE: Duration = Duration::from_secs(5);

/// Makes the spans of requests.
pub struct RequestTracer {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
}

impl fmt::Debug for RequestTracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestTracer").finish_non_exhaustive()
    }
}

/// The tracer, stored in a request's trace `Context` so that child spans can be started from there.
struct CurrentTracer(SdkTracer);

impl RequestTracer {
    /// Sets up the export of spans. No connection to the collector is made until there are spans. `instance` identifies this
    /// replica.
    pub fn start(settings: &TracingSettings, instance: &str) -> Result<Arc<Self>, TelemetryError> {
        let exporter = SpanExporter::builder()
            .with_tonic()
            .with_endpoint(format!("http://{}", settings.endpoint))
            .with_timeout(EXPORT_TIMEOUT)
            .build()
            .map_err(|error| TelemetryError::Collector(Box::new(error)))?;
        let batches = BatchConfigBuilder::default()
            .with_max_queue_size(MAX_QUEUED_SPANS)
            .with_scheduled_delay(BATCH_DELAY)
            .build();
        let processor = BatchSpanProcessor::builder(LoggingExporter(exporter))
            .with_batch_config(batches)
            .build();
        let ratio = f64::from(settings.per_million) / 1e6;
        let provider = SdkTracerProvider::builder()
            .with_span_processor(processor)
            .with_sampler(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(ratio))))
            .with_resource(
                Resource::builder_empty()
                    .with_service_name(SERVICE)
                    .with_attribute(KeyValue::new("service.instance.id", instance.to_owned()))
                    .build(),
            )
            .build();
        Ok(Arc::new(Self {
            tracer: provider.tracer(SERVICE),
            provider,
        }))
    }

    /// Begins the span of a request of `user`.
    pub fn begin(
        &self,
        info: &RequestInfo,
        headers: &HeaderMap,
        user: &UserInfo,
        audit_id: &str,
    ) -> RequestSpan {
        let sent = TraceContextPropagator::new().extract_with_context(&Context::new(), &Headers(headers));
        let sent_context = sent.span().span_context().clone();
        let mut builder = SpanBuilder::from_name(name(info))
            .with_kind(SpanKind::Server)
            .with_attributes([
                KeyValue::new("http.request.method", info.method.as_str().to_owned()),
                KeyValue::new("audit-id", audit_id.to_owned()),
            ]);
        let continues = user.in_group(MASTERS) || user.in_group(MONITORING_GROUP);
        let parent = if continues {
            sent
        } else {
            if sent_context.is_valid() {
                builder = builder.with_links(vec![link(sent_context)]);
            }
            Context::new()
        };
        let span = self.tracer.build_with_context(builder, &parent);
        RequestSpan(
            parent
                .with_span(span)
                .with_value(CurrentTracer(self.tracer.clone())),
        )
    }

    /// Exports the queued spans, and shuts the exporter down. Waits at most 5 s.
    pub async fn close(self: Arc<Self>) {
        let closed =
            tokio::task::spawn_blocking(move || self.provider.shutdown_with_timeout(CLOSE_GRACE)).await;
        if !matches!(closed, Ok(Ok(()))) {
            tracing::warn!("the last spans were not delivered");
        }
    }
}

fn link(context: SpanContext) -> Link {
    Link::new(context, Vec::new(), 0)
}

/// The span of a request. It ends when dropped.
pub struct RequestSpan(Context);

impl RequestSpan {
    /// Runs a future inside the span.
    pub fn instrument<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        future.with_context(self.0.clone())
    }

    /// Records the response's HTTP status code. A 5xx marks the span as failed.
    pub fn responded(&self, code: u16) {
        let span = self.0.span();
        span.set_attribute(KeyValue::new("http.response.status_code", i64::from(code)));
        if code >= 500 {
            span.set_status(Status::error(""));
        }
    }
}

impl Drop for RequestSpan {
    fn drop(&mut self) {
        self.0.span().end();
    }
}

/// Runs a future in a child span of the current request. If the request is not sampled, just runs the future.
pub async fn in_child_span<F: Future>(name: &'static str, future: F) -> F::Output {
    let Some(span) = open(name) else {
        return future.await;
    };
    future.with_context(span.0.clone()).await
}

/// A child span of a request's span. It ends when dropped.
#[must_use]
pub struct ChildSpan(Context);

impl Drop for ChildSpan {
    fn drop(&mut self) {
        self.0.span().end();
    }
}

/// Begins a child span of the current request; `None` if there is no current request, or it is not sampled.
pub fn open(name: &'static str) -> Option<ChildSpan> {
    let current = Context::current();
    let CurrentTracer(tracer) = current
        .get::<CurrentTracer>()
        .filter(|_| current.span().is_recording())?;
    let span = tracer.start_with_context(name, &current);
    Some(ChildSpan(current.with_span(span)))
}

/// Attaches the current request's trace context to a future, so that the context survives if the future is spawned as a task.
pub fn with_trace_context<F: Future>(future: F) -> impl Future<Output = F::Output> {
    future.with_current_context()
}

/// Adds the current request's trace context to the headers of an outgoing call.
pub fn propagate(headers: &mut HeaderMap) {
    let current = Context::current();
    if current.get::<CurrentTracer>().is_some() {
        TraceContextPropagator::new().inject_context(&current, &mut HeadersMut(headers));
    }
}

/// The name of a request's span: the method and the path, with placeholders for the namespace and the object's name. For a path
/// that names no resource, it is only the method.
fn name(info: &RequestInfo) -> String {
    let method = &info.method;
    let Some(request) = &info.resource else {
        return method.to_string();
    };
    let root = match request.group.as_str() {
        "" => format!("/api/{}", request.version),
        group => format!("/apis/{group}/{}", request.version),
    };
    let mut name = format!("{method} {root}");
    if !request.namespace.is_empty() {
        name.push_str("/namespaces/{:namespace}");
    }
    name.push('/');
    name.push_str(&request.resource);
    if !request.name.is_empty() {
        name.push_str("/{:name}");
    }
    if !request.subresource.is_empty() {
        name.push('/');
        name.push_str(&request.subresource);
    }
    name
}

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(HeaderName::as_str).collect()
    }
}

struct HeadersMut<'a>(&'a mut HeaderMap);

impl Injector for HeadersMut<'_> {
    fn set(&mut self, key: &str, value: String) {
        if let (Ok(key), Ok(value)) = (key.parse::<HeaderName>(), HeaderValue::try_from(value)) {
            self.0.insert(key, value);
        }
    }
}

/// Logs exports that fail; the library is silent about them.
#[derive(Debug)]
struct LoggingExporter<E>(E);

impl<E: Exporter> Exporter for LoggingExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len();
        let exported = self.0.export(batch).await;
        if let Err(error) = &exported {
            tracing::warn!(spans, %error, "spans were not delivered");
        }
        exported
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.0.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.0.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.0.set_resource(resource);
    }
}

#[cfg(test)]
mod tests;
