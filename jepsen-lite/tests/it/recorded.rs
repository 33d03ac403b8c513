//! `jepsen-lite check`, with histories as `tests/migration/histories.py` writes them.

use anyhow::Result;
use serde_json::{Value, json};
use std::process::Command;

/// The exit status for these operations, one after the other on one key.
fn verdict(workload: &str, ops: &[Value]) -> Result<Option<i32>> {
    let line = |(n, op): (usize, &Value)| {
        let (start, end) = (2 * n, 2 * n + 1);
        json!({"client": n, "key": "k", "op": op, "outcome": "ok", "start": start, "end": end, "server": n})
            .to_string()
    };
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, ops.iter().enumerate().map(line).collect::<Vec<_>>().join("\n"))?;
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen-lite"));
    Ok(command.args(["check", "--workload", workload]).arg(file.path()).output()?.status.code())
}

#[test]
fn a_recorded_history_is_judged() -> Result<()> {
    let write = json!({"f": "write", "value": 1, "done": true});
    let read =
        |value: Option<u64>| json!({"f": "read", "value": value, "version": 1, "index": 1, "mode": "linear"});
    assert_eq!(verdict("kv", &[write.clone(), read(Some(1))])?, Some(0));
    assert_eq!(verdict("kv", &[write, read(None)])?, Some(1), "a lost write");
    let acquire = |session: u64, done: bool| json!({"f": "acquire", "session": session, "done": done});
    assert_eq!(verdict("lock", &[acquire(1, true), acquire(2, false)])?, Some(0));
    assert_eq!(verdict("lock", &[acquire(1, true), acquire(2, true)])?, Some(1), "two holders");
    assert_eq!(verdict("lock", &[])?, Some(2), "nothing to judge");
    assert_eq!(verdict("lock", &[json!({"f": "unknown"})])?, Some(2));
    Ok(())
}
