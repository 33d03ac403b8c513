//! `migrate check` and `migrate copy`.

pub(super) mod check;
pub(super) mod copy;

use super::Failure;

/// Exit code when the command ran and found problems.
const PROBLEMS: i32 = 2;

/// Runs `work` on a new runtime, passing it the `Tasks` that owns its connections.
fn in_runtime<T>(work: impl AsyncFnOnce(runtime::Tasks) -> Result<T, Failure>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|e| Failure::new(format!("cannot start: {e}")))?;
    let outcome = runtime.block_on(async { work(runtime::Tasks::new(runtime::Shutdown::new())).await });
    runtime.shutdown_background();
    outcome
}
