//! Sends the buffered spans to their collectors.

use super::{Batch, attribute, otlp};
use crate::{shared::Shared, upstream::fetch};
use prost::Message as _;
use proxy_plan::Collector;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// How long spans are collected before they are sent.
const BATCH_DELAY: Duration = Duration::from_millis(250);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the trace collector that `cluster` currently points to. It may have changed since a batch of spans was buffered.
fn current_collector(shared: &Shared, cluster: &str) -> Option<Collector> {
    let snapshot = shared.snapshot.load_full();
    let chains = snapshot.listeners.values().flat_map(|listener| listener.plan.all_chains());
    let mut plans = chains.filter_map(|chain| chain.http()?.tracing.as_deref());
    plans.find(|plan| plan.cluster == cluster).map(|plan| plan.collector.clone())
}

/// Sends the buffered spans. Returns the error if any were lost.
pub(crate) async fn flush(shared: &Arc<Shared>) -> Option<String> {
    let (batches, mut error) = (std::mem::take(&mut *shared.common.spans.batches.lock()), None);
    for Batch { plan, spans, .. } in batches {
        let (count, resource) =
            (spans.len(), otlp::Resource { attributes: vec![attribute("service.name", &plan.service)] });
        let all =
            otlp::ResourceSpans { resource: Some(resource), scope_spans: vec![otlp::ScopeSpans { spans }] };
        let message = otlp::ExportRequest { resource_spans: vec![all] }.encode_to_vec();
        let (url, body) = match current_collector(shared, &plan.cluster).unwrap_or(plan.collector) {
            Collector::Http(url) => (url.to_string(), ("application/x-protobuf", message.into())),
            Collector::Grpc(authority) => {
                let framed = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
                (format!("http://{authority}{}", otlp::GRPC_PATH), ("application/grpc", framed.into()))
            }
        };
        let sent = timeout(EXPORT_TIMEOUT, fetch(shared, &plan.cluster, &url, Some(body))).await;
        match sent.unwrap_or_else(|_| Err("timeout".to_owned())) {
            Ok(_) => shared.common.stats.global.spans_sent.add(count),
            Err(why) => {
                shared.common.stats.global.spans_dropped.add(count);
                error = Some(why);
            }
        }
    }
    error
}

pub(crate) async fn continuously(shared: Arc<Shared>) {
    let mut is_failing = false;
    loop {
        shared.common.spans.filled.notified().await;
        tokio::time::sleep(BATCH_DELAY).await;
        let error = Box::pin(flush(&shared)).await;
        if let Some(why) = error.as_ref().filter(|_| !is_failing) {
            tracing::warn!("cannot export spans: {why}");
        }
        is_failing = error.is_some();
    }
}
