//! The snapshot agent: scheduled backups to directories and object storage.
//!
//! Start with [`Config`] and [`Backups`]. `plan` decides names, due times and retention without I/O; `destination` stores, verifies
//! and prunes. The storage is the only record of past backups, so a restart or a new leader needs no other state. The caller
//! runs the leader election.

mod backups;
pub mod config;
mod connection;
mod destination;
mod error;
mod metrics;
mod plan;
mod registration;
mod scratch;
mod storage;

pub use backups::Backups;
pub use config::{Config, ConfigError};
pub use connection::{check_settings, connect, disconnect};
pub use error::{BackupError, ConnectError, DestinationError, StartError};
pub use metrics::serve_metrics;
pub use registration::Registration;

use std::time::Duration;

/// Looks up a flag or an environment variable.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<&'a str>;

/// Timeout of one backup to one destination, from the snapshot request to the last deletion.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(3600);
/// Timeout of a request to the agent other than the snapshot.
const API_TIMEOUT: Duration = Duration::from_secs(10);

/// Fails `work` if it takes longer than `limit`.
async fn within<T>(limit: Duration, work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    tokio::time::timeout(limit, work).await.unwrap_or_else(|_| Err(format!("timed out after {limit:?}")))
}
