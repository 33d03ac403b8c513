//! The `audit` stanza.

use super::Reader;
use crate::{
    merge::{Settings, Value},
    settings::AuditSink,
};
use std::{path::PathBuf, time::Duration};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Only the agent's user may read the audit log.
const MODE: u32 = 0o600;

/// Returns the audit sinks. The default is a file in the data directory.
pub(super) fn sinks(r: &Reader<'_>) -> Vec<AuditSink> {
    let sinks = match r.get("audit.sink") {
        Some(Value::Map(sinks)) => sinks.0.iter().filter_map(|(name, sink)| match sink {
            Value::Map(sink) => Some(read(r, name, sink)),
            _ => None,
        }),
        _ => return default_sinks(r),
    };
    let sinks: Vec<_> = sinks.collect();
    if r.bool("audit.enabled", false) { sinks } else { Vec::new() }
}

fn default_sinks(r: &Reader<'_>) -> Vec<AuditSink> {
    if !r.bool("audit.enabled", false) {
        return Vec::new();
    }
    let Some(dir) = r.filled("data_dir") else {
        r.error("audit.sink: required when data_dir is not set");
        return Vec::new();
    };
    vec![AuditSink {
        path: PathBuf::from(dir).join("audit/audit.json"),
        mode: MODE,
        rotate_duration: DAY,
        rotate_bytes: 24 << 20,
        rotate_max_files: 15,
    }]
}

fn read(r: &Reader<'_>, name: &str, sink: &Settings) -> AuditSink {
    let key_path = |key: &str| format!("audit.sink[{}].{key}", crate::quote(name));
    for (key, only) in [("type", "file"), ("format", "json"), ("delivery_guarantee", "best-effort")] {
        let given = sink.text(key);
        if !given.is_empty() && !given.eq_ignore_ascii_case(only) {
            r.error(format!(
                "{}: {} is unknown, only \"{only}\" is supported",
                key_path(key),
                crate::quote(given)
            ));
        }
    }
    if sink.text("path").is_empty() {
        r.error(format!("{}: must name a file", key_path("path")));
    }
    let mode = match sink.text("mode") {
        "" => MODE,
        digits => u32::from_str_radix(digits, 8).ok().filter(|mode| *mode <= 0o777).unwrap_or_else(|| {
            r.error(format!(
                "{}: {} is not a file mode such as \"0600\"",
                key_path("mode"),
                crate::quote(digits)
            ));
            MODE
        }),
    };
    let non_negative = |key: &str| {
        u64::try_from(sink.int(key)).unwrap_or_else(|_below| {
            r.error(format!(
                "{}: cannot be {}. Must be greater than or equal to zero",
                key_path(key),
                sink.int(key)
            ));
            0
        })
    };
    AuditSink {
        path: sink.text("path").into(),
        mode,
        rotate_duration: match sink.text("rotate_duration") {
            "" => Duration::ZERO,
            given => r.parse_duration(&key_path("rotate_duration"), given),
        },
        rotate_bytes: non_negative("rotate_bytes"),
        rotate_max_files: sink.int("rotate_max_files"),
    }
}
