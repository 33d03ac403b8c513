//! The `migrate` commands.

pub(super) mod bridge;
pub(super) mod check;
pub(super) mod copy;
pub(super) mod finish;
mod sides;
pub(super) mod status;

use super::{Context, Failure};

/// Exit code when the command ran and found problems.
const PROBLEMS: i32 = 2;

/// Prints a result as text or as JSON.
fn show(
    session: &mut Context<'_, '_>,
    result: &(impl serde::Serialize + ToString),
    is_json: bool,
) -> Result<(), Failure> {
    match is_json {
        true => session
            .io
            .say_json(serde_json::to_string_pretty(result).map_err(|e| Failure::new(e.to_string()))?),
        false => session.io.say(result.to_string()),
    }
    Ok(())
}

/// Runs `work` on a new runtime, passing it the `Tasks` that owns its connections.
fn in_runtime<T>(work: impl AsyncFnOnce(runtime::Tasks) -> Result<T, Failure>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|e| Failure::new(format!("cannot start: {e}")))?;
    let outcome = runtime.block_on(async { work(runtime::Tasks::new(runtime::Shutdown::new())).await });
    runtime.shutdown_background();
    outcome
}
