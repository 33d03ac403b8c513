//! Operations that the binary performs locally, without an agent's API.

use serde::Serialize;
use std::{fmt, io::Read, path::Path};

/// Local operations that the binary implements for the CLI.
pub trait Local {
    /// Runs the agent with the arguments after `agent`, and returns its exit code.
    fn agent(&self, args: Vec<String>) -> i32;

    /// Returns what the agent's startup checks find, in startup order. Checks that need a port or a server are left out.
    fn startup_problems(&self, config: &config::RuntimeConfig) -> Vec<config::startup::Problem>;

    /// Returns warnings about requirements of the agent that this host may not meet.
    fn host_problems(&self, _config: &config::RuntimeConfig) -> Vec<String> {
        Vec::new()
    }

    /// Validates `auto_config.authorization.static`.
    ///
    /// # Errors
    /// The settings would make a server reject all intro tokens.
    fn check_auto_config(&self, _settings: &config::settings::AutoConfigSettings) -> Result<(), String> {
        Ok(())
    }

    /// Calls `each` for every record of the state in a snapshot archive.
    ///
    /// # Errors
    /// The state cannot be decoded.
    fn walk_state(&self, state: &mut dyn Read, each: &mut dyn FnMut(&StateRecord<'_>)) -> Result<(), String>;

    /// Returns the records in a snapshot's state that a restore would drop. Empty unless Consul saved the snapshot.
    ///
    /// # Errors
    /// The state cannot be decoded.
    fn state_losses(&self, state: &mut dyn Read) -> Result<Vec<Loss>, String>;

    /// Reads the Raft state from the data directory of a stopped server.
    ///
    /// # Errors
    /// The directory is unreadable, in use, or not a server's.
    fn server_record(&self, data_dir: &Path) -> Result<ServerRecord, String>;

    /// Replaces the Raft configuration in a data directory with `plan`.
    ///
    /// # Errors
    /// Recovery failed. Either the directory is unchanged, or the call can be repeated.
    fn recover(&self, data_dir: &Path, plan: &RecoveryPlan) -> Result<(), String>;

    /// Builds the bearer token for an AWS IAM login.
    ///
    /// # Errors
    /// The host has no AWS credentials, or AWS does not return their identity.
    fn aws_bearer_token(&self, login: &AwsLogin) -> Result<String, String>;
}

/// The settings of an AWS IAM login. Empty strings select the host's defaults.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AwsLogin {
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The session token.
    pub session_token: String,
    /// The AWS region.
    pub region: String,
    /// The STS endpoint URL.
    pub sts_endpoint: String,
    /// The auth method's `ServerIDHeaderValue`.
    pub server_id: String,
    /// Whether to include the IAM entity's path and tags.
    pub include_entity: bool,
}

/// One record of a snapshot's state.
pub struct StateRecord<'a> {
    /// The record type, such as `KVS`.
    pub kind: &'a str,
    /// The size in bytes.
    pub bytes: u64,
    /// The key, if the record is a KV entry.
    pub key: Option<&'a str>,
    /// The same entry, unless the snapshot is Consul's.
    pub entry: Option<&'a types::record::KvEntry>,
    /// Encodes the record as JSON.
    pub data: &'a dyn Fn() -> String,
}

/// A group of snapshot records of one kind that cannot be restored, all for the same reason.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Loss {
    /// The record type, such as `ACL policy`.
    pub kind: String,
    /// Why the records cannot be restored.
    pub reason: String,
    /// The number of records.
    pub count: u64,
    /// The names of the first few records.
    pub names: Vec<String>,
    /// A one-line summary of the other fields.
    #[serde(skip)]
    pub summary: String,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.summary)
    }
}

/// A server in the Raft configuration of a data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryServer {
    /// Node id.
    pub id: String,
    /// The address of the server port.
    pub address: String,
    /// The server's node name, if known.
    pub name: String,
    /// Whether the server is a voter.
    pub voter: bool,
}

/// The Raft state in a data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerRecord {
    /// The server's own node id.
    pub id: String,
    /// The last known term.
    pub term: u64,
    /// The index of the last log entry.
    pub last_index: u64,
    /// The highest index known to be committed.
    pub committed_index: u64,
    /// The last index in the newest snapshot, or 0 if there is none.
    pub snapshot_index: u64,
    /// The servers in the Raft configuration.
    pub servers: Vec<RecoveryServer>,
}

/// The Raft configuration to recover to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryPlan {
    /// The servers, including at least one voter.
    pub servers: Vec<RecoveryServer>,
}
