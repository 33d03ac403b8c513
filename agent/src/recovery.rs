//! Recovery from quorum loss, through `peers.json` at startup or `operator recover`.

mod peers;

use crate::data_dir::{DataDir, DataDirError, read_text};
use cli::{RecoveryPlan, RecoveryServer, ServerRecord};
use raft::{Peer, Server, ServerId, recovery, storage::Storage};
use std::{io, net::SocketAddr, path::Path};

/// Path of the new Raft configuration that operators supply, relative to the data directory.
const PEERS: &str = "raft/peers.json";
/// Path of Raft's storage, relative to the data directory.
const RAFT_DIR: &str = "raft/raft";
/// Path of the recovery instructions for operators.
const INFO: &str = "raft/peers.info";

const INFO_TEXT: &str = "\
If too many servers are permanently lost for the rest to elect a leader, stop all of them and put a file peers.json into this
directory on each remaining server. It lists the new set of servers:

[
  { \"id\": \"<node id>\", \"address\": \"10.0.0.1:8300\", \"non_voter\": false }
]

The node id of a server is in the file node-id of its data directory. Then start the servers. Each applies the file once and removes
it. `operator recover` does the same for a single server, and first shows its Raft state.

A server that is not in the list must not come back with its old data: remove its data directory first.
";

/// Applies `peers.json`, if it exists, before Raft starts. Returns whether it existed.
///
/// # Errors
/// The file is invalid, or the membership cannot be rewritten. The file is kept, and the agent must not start.
pub(crate) fn recover_from_peers_json(data: &DataDir, id: ServerId) -> Result<bool, String> {
    let path = data.path(PEERS);
    let text = match read_text(&path) {
        Ok(text) => text,
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            // Best effort: the file is only documentation.
            let _ = std::fs::write(data.path(INFO), INFO_TEXT);
            return Ok(false);
        }
        Err(e) => return Err(format!("cannot read {}: {e}", path.display())),
    };
    let recovery_error = |e: String| format!("recovery failed: {}: {e}", path.display());
    let storage = Storage::disk(data.path(RAFT_DIR));
    let known = recovery::inspect(id, &storage).map_err(|e| recovery_error(e.to_string()))?;
    let servers = peers::parse(text.as_bytes(), &known.membership.servers).map_err(&recovery_error)?;
    if !servers.iter().any(|s| s.id == id) {
        return Err(recovery_error(format!(
            "it does not name this server, {id}; name it, or do not start it again"
        )));
    }
    let done = recovery::rewrite(id, &storage, &servers).map_err(|e| recovery_error(e.to_string()))?;
    std::fs::remove_file(&path).map_err(|e| {
        recovery_error(format!("it was applied, but cannot be removed: {e}; remove it before the next start"))
    })?;
    let named: Vec<String> = servers.iter().map(|s| format!("{} at {}", s.id, s.peer.addr)).collect();
    tracing::warn!(
        servers = named.join(", "),
        last_index = done.last,
        "applied peers.json as the new Raft configuration, and removed the file"
    );
    Ok(true)
}

/// Locks a server's data directory and reads its node ID.
fn open(data_dir: &Path) -> Result<(DataDir, ServerId, Storage), String> {
    if !data_dir.join(RAFT_DIR).is_dir() {
        return Err(format!(
            "{} is not the data directory of a server: it has no {RAFT_DIR}",
            data_dir.display()
        ));
    }
    let data = DataDir::open(data_dir).map_err(|e| match e {
        DataDirError::InUse(path) => {
            format!("an agent is using {}: stop it first (on every remaining server)", path.display())
        }
        other => other.to_string(),
    })?;
    let path = data.path("node-id");
    let text = read_text(&path).map_err(|e| {
        format!(
            "cannot read {}: {e}; a server with a configured node_id needs it written there",
            path.display()
        )
    })?;
    let id = text.trim().parse().map_err(|e| format!("{}: {e}", path.display()))?;
    let storage = Storage::disk(data.path(RAFT_DIR));
    Ok((data, id, storage))
}

/// Reads the Raft state from a stopped server's data directory.
///
/// # Errors
/// The directory is in use, corrupt or not a server's.
pub(crate) fn server_record(data_dir: &Path) -> Result<ServerRecord, String> {
    let (_lock, id, storage) = open(data_dir)?;
    let found = recovery::inspect(id, &storage).map_err(|e| e.to_string())?;
    let servers = found.membership.servers.iter().map(|s| RecoveryServer {
        id: s.id.to_string(),
        address: s.peer.addr.to_string(),
        name: s.peer.name.to_string(),
        voter: s.voter,
    });
    Ok(ServerRecord {
        id: id.to_string(),
        term: found.term,
        last_index: found.last,
        committed_index: found.committed,
        snapshot_index: found.snapshot,
        servers: servers.collect(),
    })
}

/// Replaces the Raft membership in a data directory with `plan`.
///
/// # Errors
/// The directory is in use, corrupt or not a server's, or the membership is invalid.
pub(crate) fn recover(data_dir: &Path, plan: &RecoveryPlan) -> Result<(), String> {
    let (_lock, id, storage) = open(data_dir)?;
    let servers = plan.servers.iter().map(|s| {
        let addr: SocketAddr = s.address.parse().map_err(|_e| {
            format!("{:?} is not a valid server address; write it as 10.0.0.1:8300", s.address)
        })?;
        let id = s.id.parse().map_err(|e| format!("{:?}: {e}", s.id))?;
        Ok(Server { id, peer: Peer { name: types::Str::from(s.name.as_str()), addr }, voter: s.voter })
    });
    let servers: Vec<Server> = servers.collect::<Result<_, String>>()?;
    recovery::rewrite(id, &storage, &servers).map(|_record| ()).map_err(|e| e.to_string())
}
