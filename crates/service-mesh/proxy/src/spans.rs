//! Buffers spans for OTLP, with the names and attributes that Envoy gives them.

pub(crate) mod export;
mod otlp;

use crate::common::Common;
use parking_lot::Mutex;
use prost::Message as _;
use proxy_core::{
    format::{Facts, expand},
    trace::Span,
};
use proxy_plan::Tracing;
use tokio::sync::Notify;

/// Maximum bytes of buffered spans. Excess spans are dropped and counted.
const SPAN_BUFFER_BYTES_MAX: usize = 3 << 20;
const ATTRIBUTES: [(&str, &str); 11] = [
    ("component", "proxy"),
    ("guid:x-request-id", "%REQ(X-REQUEST-ID)%"),
    ("http.url", "%REQ(:SCHEME)%://%REQ(:AUTHORITY)%%REQ(X-ENVOY-ORIGINAL-PATH?:PATH):256%"),
    ("http.method", "%REQ(:METHOD)%"),
    ("http.protocol", "%PROTOCOL%"),
    ("http.status_code", "%RESPONSE_CODE%"),
    ("user_agent", "%REQ(USER-AGENT):256%"),
    ("peer.address", "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT%"),
    ("request_size", "%BYTES_RECEIVED%"),
    ("response_size", "%BYTES_SENT%"),
    ("response_flags", "%RESPONSE_FLAGS%"),
];

/// Encoded spans for one collector.
struct Batch {
    plan: Tracing,
    spans: Vec<Vec<u8>>,
    bytes: usize,
}

#[derive(Default)]
pub(crate) struct Spans {
    batches: Mutex<Vec<Batch>>,
    filled: Notify,
}

fn attribute(key: &str, value: &str) -> otlp::KeyValue {
    otlp::KeyValue {
        key: key.to_owned(),
        value: Some(otlp::AnyValue { string_value: Some(value.to_owned()) }),
    }
}

/// Buffers the span of a finished request.
pub(crate) fn record(common: &Common, plan: &Tracing, span: Span, is_outbound: bool, facts: &Facts<'_>) {
    let mut attributes = ATTRIBUTES.map(|(key, format)| attribute(key, &expand(format, facts, "-"))).to_vec();
    attributes.extend(facts.record.cluster.iter().map(|cluster| attribute("upstream_cluster", cluster)));
    attributes.extend(plan.tags.iter().map(|(key, value)| attribute(key, value)));
    let failed = facts.response.is_none_or(|(status, _)| status.is_server_error());
    attributes.extend(failed.then(|| attribute("error", "true")));
    let start = facts.record.start_ms.saturating_mul(1_000_000);
    let encoded = otlp::Span {
        trace_id: span.trace_id.to_be_bytes().to_vec(),
        span_id: span.id.to_be_bytes().to_vec(),
        parent_span_id: span.parent.map(|id| id.to_be_bytes().to_vec()).unwrap_or_default(),
        name: expand(if is_outbound { "egress %REQ(:AUTHORITY)%" } else { "ingress" }, facts, "-")
            .into_owned(),
        kind: if is_outbound { otlp::CLIENT } else { otlp::SERVER },
        start_time_unix_nano: start,
        end_time_unix_nano: start.saturating_add(facts.record.duration.unwrap_or_default().as_nanos() as u64),
        attributes,
        status: failed.then_some(otlp::Status { code: otlp::ERROR }),
    }
    .encode_to_vec();
    let mut batches = common.spans.batches.lock();
    if batches.iter().map(|batch| batch.bytes).sum::<usize>() > SPAN_BUFFER_BYTES_MAX {
        return common.stats.global.spans_dropped.increment();
    }
    let is_for = |own: &Tracing| {
        (&own.cluster, &own.collector, &own.service) == (&plan.cluster, &plan.collector, &plan.service)
    };
    match batches.iter_mut().find(|batch| is_for(&batch.plan)) {
        Some(batch) => {
            batch.bytes += encoded.len();
            batch.spans.push(encoded);
        }
        None => {
            batches.push(Batch { plan: plan.clone(), bytes: encoded.len(), spans: vec![encoded] });
            common.spans.filled.notify_one();
        }
    }
}
