//! Writes access logs off the worker threads, so that a slow disk or pipe does not delay requests.

use crate::{common::Common, stats::GlobalStats};
use parking_lot::Mutex;
use proxy_plan::LogSink;
use std::{
    collections::{HashMap, HashSet},
    fs::OpenOptions,
    io::{self, Write as _},
    sync::Arc,
    time::Duration,
};
use tokio::sync::Notify;

/// Maximum bytes of access log lines buffered per sink. Excess lines are dropped and counted.
const LOG_BUFFER_BYTES_MAX: usize = 8 << 20;
/// Minimum time between writes.
const BATCH_DELAY: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct AccessLogs {
    buffers: Mutex<HashMap<LogSink, String>>,
    filled: Notify,
    /// The log sinks whose last write failed. The mutex also serializes flushes, so that batches are written in order.
    failing: tokio::sync::Mutex<HashSet<LogSink>>,
}

impl AccessLogs {
    pub(crate) fn push(&self, sink: &LogSink, line: &str, stats: &GlobalStats) {
        let mut buffers = self.buffers.lock();
        let buffer = buffers.entry(sink.clone()).or_default();
        if buffer.len() + line.len() > LOG_BUFFER_BYTES_MAX {
            return stats.logs_dropped.increment();
        }
        if buffer.is_empty() {
            self.filled.notify_one();
        }
        buffer.push_str(line);
    }

    pub(crate) async fn flush(&self) {
        let mut failing = self.failing.lock().await;
        let batches = std::mem::take(&mut *self.buffers.lock());
        for (sink, lines) in batches {
            let to = sink.clone();
            match runtime::beside(true, move || write(&to, lines.as_bytes())).await {
                Ok(()) => drop(failing.remove(&sink)),
                Err(error) if failing.insert(sink.clone()) => {
                    tracing::error!(?sink, %error, "cannot write the access log");
                }
                Err(_) => {}
            }
        }
    }
}

/// Writes a batch. A file is reopened for each write, so that it can be rotated.
fn write(sink: &LogSink, lines: &[u8]) -> io::Result<()> {
    match sink {
        LogSink::Stdout => io::stdout().lock().write_all(lines),
        LogSink::Stderr => io::stderr().lock().write_all(lines),
        LogSink::File(path) => {
            OpenOptions::new().create(true).append(true).open(path.as_str())?.write_all(lines)
        }
    }
}

pub(crate) async fn write_continuously(common: Arc<Common>) {
    loop {
        common.logs.filled.notified().await;
        common.logs.flush().await;
        tokio::time::sleep(BATCH_DELAY).await;
    }
}
