//! Process statistics from the OS and the Tokio runtime.

use super::encode::Profile;
use platform::host::{self, Thread};
use std::{collections::BTreeMap, time::Duration};

/// Resident memory, split into anonymous, file-backed and shared if the OS reports that.
pub(super) fn memory() -> Profile {
    let usage = host::usage();
    let parts = [
        ("anonymous memory (heap and stacks)", usage.anonymous),
        ("files (program and mapped files)", usage.files),
        ("shared memory", usage.shared),
        ("resident memory", usage.resident.filter(|_| usage.anonymous.is_none())),
    ];
    let values = parts.into_iter().filter_map(|(name, bytes)| Some((name.to_owned(), bytes?))).collect();
    Profile { kind: "inuse_space", unit: "bytes", duration_ns: 0, values }
}

/// Tasks of the runtime and threads of the process.
pub(super) fn tasks() -> Profile {
    let metrics = tokio::runtime::Handle::current().metrics();
    let mut values = vec![
        ("tasks alive".to_owned(), metrics.num_alive_tasks() as u64),
        ("queued tasks".to_owned(), metrics.global_queue_depth() as u64),
        ("runtime workers".to_owned(), metrics.num_workers() as u64),
    ];
    let mut threads: BTreeMap<String, u64> = BTreeMap::new();
    for Thread { name, .. } in cpu() {
        *threads.entry(format!("threads named {name}")).or_default() += 1;
    }
    values.extend(threads);
    Profile { kind: "tasks", unit: "count", duration_ns: 0, values }
}

/// CPU time of each thread so far.
pub(super) fn cpu() -> Vec<Thread> {
    host::threads().unwrap_or_default()
}

/// CPU time used since `before`, summed by thread name.
pub(super) fn cpu_since(before: &[Thread], elapsed: Duration) -> Profile {
    let mut values: BTreeMap<String, u64> = BTreeMap::new();
    for Thread { id, name, cpu: now } in cpu() {
        let then = before.iter().find(|old| old.id == id).map_or(Duration::ZERO, |old| old.cpu);
        *values.entry(name).or_default() += now.saturating_sub(then).as_nanos() as u64;
    }
    let duration_ns = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
    Profile { kind: "cpu", unit: "nanoseconds", duration_ns, values: values.into_iter().collect() }
}
