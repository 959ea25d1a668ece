//! Sends what happens to messages on this node to an OpenTelemetry collector, as spans.
//!
//! The id of a trace is the id of the message. So the collector joins the spans of all nodes, and the nodes need not
//! propagate a trace context. Spans contain no addresses of senders or recipients, which are personal data.
//! Mail never waits for the collector: spans that it does not accept in time are dropped.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use holdfast_cluster_proto::TraceEvent;
use holdfast_mail::MessageId;
use opentelemetry::trace::{Link, SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::WithExportConfig;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, IdGenerator, RandomIdGenerator, SpanData, SpanEvents,
    SpanExporter, SpanLinks, SpanProcessor,
};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

/// Spans that wait for the collector, some hundred bytes each. Further ones are dropped.
const QUEUE_MAX: usize = 8192;

/// How long a span waits for others before it is sent.
const DELAY: Duration = Duration::from_secs(1);

/// The time for one batch. The next one waits meanwhile.
const EXPORT_TIME_MAX: Duration = Duration::from_secs(10);

/// The time for the last spans when the node stops.
const STOP_TIME_MAX: Duration = Duration::from_secs(5);

/// The kinds of events that are errors in a trace.
const FAILED: [&str; 7] = [
    "refused",
    "unanswered",
    "cancelled",
    "deferred",
    "in_doubt",
    "rejected",
    "given_up",
];

/// Sends spans. Clones are cheap.
#[derive(Clone)]
pub struct Traces(Arc<Inner>);

struct Inner {
    processor: BatchSpanProcessor,
    scope: InstrumentationScope,
    sent: Counter,
    accepted: Counter,
}

impl Traces {
    /// Spans go to `collector`, as host:port, by OTLP over gRPC. Must be called within the runtime.
    ///
    /// # Errors
    /// The address cannot be used. If nothing listens there, the log says so later.
    pub fn start(collector: &str, node: &str, region: &str) -> Result<Self, String> {
        let exporter = opentelemetry_otlp::SpanExporter::builder()
            .with_tonic()
            .with_endpoint(format!("http://{collector}"))
            .with_timeout(EXPORT_TIME_MAX)
            .build()
            .map_err(|error| error.to_string())?;
        let accepted = Counter::default();
        let exporter = CountingExporter {
            exporter,
            collector: collector.to_owned(),
            accepted: accepted.clone(),
            is_failing: AtomicBool::new(false),
        };
        let batches = BatchConfigBuilder::default()
            .with_max_queue_size(QUEUE_MAX)
            .with_scheduled_delay(DELAY)
            .build();
        let mut processor = BatchSpanProcessor::new(exporter, batches);
        processor.set_resource(
            &Resource::builder_empty()
                .with_service_name("holdfast")
                .with_attributes([
                    KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
                    KeyValue::new("service.instance.id", node.to_owned()),
                    KeyValue::new("holdfast.region", region.to_owned()),
                ])
                .build(),
        );
        Ok(Self(Arc::new(Inner {
            processor,
            scope: InstrumentationScope::builder("holdfast").build(),
            sent: Counter::default(),
            accepted,
        })))
    }

    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "trace_spans",
            "Spans for the collector. Those that are not in holdfast_trace_spans_taken wait, or were dropped",
            self.0.sent.clone(),
        );
        registry.register(
            "trace_spans_taken",
            "Spans that the collector accepted",
            self.0.accepted.clone(),
        );
    }

    /// Sends a span for something that ended at `at` and took `took`. Ignores what is not about a message. Never
    /// waits.
    pub fn send(&self, trace_event: &TraceEvent, at: SystemTime, took: Duration) {
        if let Some(span) = span(trace_event, at, took, &self.0.scope) {
            self.0.sent.inc();
            self.0.processor.on_end(span);
        }
    }

    /// Sends the spans that still wait.
    pub async fn stop(self) {
        let stopped = tokio::task::spawn_blocking(move || {
            self.0.processor.shutdown_with_timeout(STOP_TIME_MAX)
        });
        if let Ok(Err(error)) = stopped.await {
            tracing::info!("the last spans did not reach the collector: {error}");
        }
    }
}

fn span(
    trace_event: &TraceEvent,
    at: SystemTime,
    took: Duration,
    scope: &InstrumentationScope,
) -> Option<SpanData> {
    let message = MessageId::from_bytes(&trace_event.message)?;
    let root = root(message);
    let is_root = trace_event.kind == "accepted";
    let id = if is_root {
        root.span_id()
    } else {
        RandomIdGenerator::default().new_span_id()
    };
    let mut links = SpanLinks::default();
    let about = MessageId::from_bytes(&trace_event.other).map(self::root);
    links.links.extend(about.map(Link::with_context));
    Some(SpanData {
        span_context: context(root.trace_id(), id),
        parent_span_id: if is_root {
            SpanId::INVALID
        } else {
            root.span_id()
        },
        parent_span_is_remote: !is_root,
        span_kind: match (
            trace_event.client.is_empty(),
            trace_event.primary.is_empty(),
        ) {
            (false, _) => SpanKind::Server,
            (_, false) => SpanKind::Client,
            _ => SpanKind::Internal,
        },
        name: trace_event.kind.clone().into(),
        start_time: at.checked_sub(took).unwrap_or(at),
        end_time: at,
        attributes: attributes(trace_event, message),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links,
        status: if FAILED.contains(&trace_event.kind.as_str()) {
            Status::error("")
        } else {
            Status::Unset
        },
        instrumentation_scope: scope.clone(),
    })
}

/// The span of a message's acceptance, the parent of all others. Its id is the random end of the message's id, so every
/// node can compute it.
fn root(message: MessageId) -> SpanContext {
    let bytes = message.to_bytes();
    let [.., a, b, c, d, e, f, g, h] = bytes;
    let id = SpanId::from_bytes([a, b, c, d, e, f, g, h]);
    context(TraceId::from_bytes(bytes), id)
}

fn context(trace: TraceId, span: SpanId) -> SpanContext {
    SpanContext::new(trace, span, TraceFlags::SAMPLED, true, Default::default())
}

fn attributes(trace_event: &TraceEvent, message: MessageId) -> Vec<KeyValue> {
    let mut all = vec![KeyValue::new("holdfast.message", message.to_string())];
    for (name, value) in [
        ("client.address", &trace_event.client),
        ("server.address", &trace_event.primary),
        ("holdfast.domain", &trace_event.domain),
    ] {
        if !value.is_empty() {
            all.push(KeyValue::new(name, value.clone()));
        }
    }
    let code = trace_event.text.get(..3).and_then(|code| code.parse().ok());
    let number = |count: usize| Some(count as i64).filter(|count| *count > 0);
    for (name, value) in [
        ("smtp.reply_code", code),
        ("holdfast.recipients", number(trace_event.to.len())),
        ("holdfast.bytes", number(trace_event.bytes as usize)),
    ] {
        all.extend(value.map(|value: i64| KeyValue::new(name, value)));
    }
    all
}

/// Counts what the collector accepts, and logs once when it stops accepting spans and once when it accepts them again.
struct CountingExporter {
    exporter: opentelemetry_otlp::SpanExporter,
    collector: String,
    accepted: Counter,
    is_failing: AtomicBool,
}

impl fmt::Debug for CountingExporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.exporter.fmt(f)
    }
}

impl SpanExporter for CountingExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let count = batch.len() as u64;
        let result = self.exporter.export(batch).await;
        let was_failing = self.is_failing.swap(result.is_err(), Ordering::Relaxed);
        let collector = &self.collector;
        match &result {
            Ok(()) => {
                self.accepted.inc_by(count);
                if was_failing {
                    tracing::info!("the collector {collector} accepts spans again");
                }
            }
            Err(error) if !was_failing => tracing::warn!(
                "the collector {collector} accepts no spans, so they are dropped: {error}. Mail is not affected; see \
                 traces.collector"
            ),
            Err(_) => {}
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace_event(kind: &str) -> TraceEvent {
        TraceEvent {
            kind: kind.into(),
            message: vec![7; 16].into(),
            from: Some("bob@sender.test".into()),
            to: vec!["joe@example.test".into()],
            text: "550 5.1.1 joe@example.test is unknown".into(),
            ..TraceEvent::default()
        }
    }

    fn span_of(trace_event: &TraceEvent) -> Option<SpanData> {
        let at = SystemTime::UNIX_EPOCH + Duration::from_secs(100);
        span(
            trace_event,
            at,
            Duration::from_secs(3),
            &InstrumentationScope::default(),
        )
    }

    #[test]
    fn the_spans_of_all_nodes_are_in_one_trace_under_the_acceptance() {
        let accepted = span_of(&trace_event("accepted")).unwrap();
        let rejected = span_of(&trace_event("rejected")).unwrap();
        let trace = TraceId::from_bytes([7; 16]);
        for span in [&accepted, &rejected] {
            assert_eq!(span.span_context.trace_id(), trace);
            assert_eq!(
                span.end_time.duration_since(span.start_time).unwrap(),
                Duration::from_secs(3)
            );
        }
        assert_eq!(accepted.parent_span_id, SpanId::INVALID);
        assert_eq!(rejected.parent_span_id, accepted.span_context.span_id());
        assert_ne!(
            rejected.span_context.span_id(),
            accepted.span_context.span_id()
        );
        assert_eq!(accepted.status, Status::Unset);
        assert_eq!(rejected.status, Status::error(""));
    }

    #[test]
    fn a_span_has_no_addresses_and_needs_a_message() {
        let span = span_of(&trace_event("rejected")).unwrap();
        let all = format!("{:?}", span.attributes);
        assert!(!all.contains('@'), "{all}");
        assert!(all.contains("I64(550)"), "{all}");
        assert!(
            span_of(&TraceEvent {
                message: Vec::new().into(),
                ..trace_event("connected")
            })
            .is_none()
        );
    }

    #[test]
    fn a_notification_leads_to_the_message_it_is_about() {
        let written = TraceEvent {
            other: vec![9; 16].into(),
            ..trace_event("written")
        };
        let span = span_of(&written).unwrap();
        let about = &span.links.links[0].span_context;
        assert_eq!(about.trace_id(), TraceId::from_bytes([9; 16]));
    }
}
