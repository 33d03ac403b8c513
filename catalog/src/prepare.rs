//! Validation that the leader does before it proposes a command, because it is too slow or too late while the log is applied.

use crate::{snapshot::Verifier, store::prepared};
use std::io::{self, Write};
use types::{Str, command::Command};

/// Returns the command in the form that goes into the log.
///
/// # Errors
/// Why it is refused, as clients see it.
pub fn prepare(command: Command) -> Result<Command, Str> {
    match command {
        Command::PreparedQuerySet { query, create } | Command::PreparedQueryRe2Set { query, create } => {
            prepared::command(query, create)
        }
        // The agent that received the archive has verified all of it, unless it runs an earlier release.
        Command::RestoreChunk { at: 0, ref data, .. } => {
            Verifier::new(io::sink()).write_all(data).map_err(|e| Str::from(e.to_string()))?;
            Ok(command)
        }
        Command::Batch(commands) => {
            commands.into_iter().map(prepare).collect::<Result<_, _>>().map(Command::Batch)
        }
        other => Ok(other),
    }
}
