//! What the binary does itself, without asking an agent.

use serde::Serialize;
use std::{fmt, io::Read, path::Path};

/// The parts of the program that know its files.
pub trait Local {
    /// Runs the agent with the arguments after `agent`; its exit code.
    fn agent(&self, args: Vec<String>) -> i32;

    /// Applies the checks that an agent makes at startup and that need no port or server.
    ///
    /// # Errors
    /// The message with which the agent would exit.
    fn check_startup(&self, config: &config::RuntimeConfig) -> Result<(), String>;

    /// What an agent needs of its host, and may not find on this one.
    fn host_problems(&self, _config: &config::RuntimeConfig) -> Vec<String> {
        Vec::new()
    }

    /// Validates `auto_config.authorization.static`.
    ///
    /// # Errors
    /// Why a server would refuse all intro tokens.
    fn check_auto_config(&self, _settings: &config::settings::AutoConfigSettings) -> Result<(), String> {
        Ok(())
    }

    /// Shows each record of the state in a snapshot archive.
    ///
    /// # Errors
    /// What is wrong with the state.
    fn walk_state(&self, state: &mut dyn Read, each: &mut dyn FnMut(&StateRecord<'_>)) -> Result<(), String>;

    /// The records of the state in a snapshot archive that a restore would drop. Only Consul's snapshots have any.
    ///
    /// # Errors
    /// What is wrong with the state.
    fn state_losses(&self, state: &mut dyn Read) -> Result<Vec<Loss>, String>;

    /// What the data directory of a server that does not run holds.
    ///
    /// # Errors
    /// It cannot be read, is in use, or is not a server's.
    fn server_record(&self, data_dir: &Path) -> Result<ServerRecord, String>;

    /// Makes `plan` the set of servers of a data directory.
    ///
    /// # Errors
    /// What could not be done; the directory is as it was, or the same call may be repeated.
    fn recover(&self, data_dir: &Path, plan: &RecoveryPlan) -> Result<(), String>;

    /// What somebody logs in with whose keys are from AWS.
    ///
    /// # Errors
    /// Where this machine has no such keys, or AWS does not say whose they are.
    fn aws_bearer_token(&self, login: &AwsLogin) -> Result<String, String>;
}

/// How keys of AWS are found and used. Empty texts mean what the machine is set to.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AwsLogin {
    /// Id of the keys.
    pub access_key_id: String,
    /// Their secret.
    pub secret_access_key: String,
    /// Their session.
    pub session_token: String,
    /// Region.
    pub region: String,
    /// Where STS is.
    pub sts_endpoint: String,
    /// What the auth method asks for as `ServerIDHeaderValue`.
    pub server_id: String,
    /// Also shows path and tags of whom the keys belong to.
    pub include_entity: bool,
}

/// One record of a state.
pub struct StateRecord<'a> {
    /// What it is, such as `KVS`.
    pub kind: &'a str,
    /// Bytes it takes.
    pub bytes: u64,
    /// The key, of a key-value pair.
    pub key: Option<&'a str>,
    /// Makes its JSON.
    pub data: &'a dyn Fn() -> String,
}

/// Records of one kind that cannot be restored for one reason.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Loss {
    /// What they are, such as `ACL policy`.
    pub kind: String,
    /// Why they cannot be restored.
    pub reason: String,
    /// How many there are.
    pub count: u64,
    /// The names of the first few.
    pub names: Vec<String>,
    /// All of this in one line.
    #[serde(skip)]
    pub summary: String,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.summary)
    }
}

/// A server that a data directory knows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryServer {
    /// Node id.
    pub id: String,
    /// Address of its server port.
    pub address: String,
    /// Name, if known.
    pub name: String,
    /// Whether it votes.
    pub voter: bool,
}

/// What a data directory holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerRecord {
    /// The server's own node id.
    pub id: String,
    /// Last term that it knows.
    pub term: u64,
    /// Last entry of its log.
    pub last_index: u64,
    /// Last entry that is certainly decided.
    pub committed_index: u64,
    /// Last entry of its newest snapshot, 0 if none.
    pub snapshot_index: u64,
    /// The servers it knows.
    pub servers: Vec<RecoveryServer>,
}

/// The servers that there shall be.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryPlan {
    /// At least one that votes.
    pub servers: Vec<RecoveryServer>,
}
