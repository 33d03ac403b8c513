//! One attempt at a write on the leader: authorize, prepare, propose, complete.

use super::{
    Write, cost,
    prepare::{self, Prepared},
};
use crate::{
    service::{ServerSide, Service, restore},
    txn_reads,
};
use acl::{Caller, reads, writes::Refused};
use overload::current;
use tokio::time::{Instant, timeout};
use types::{
    RequestError,
    command::{Command, CommandResponse},
    error::text,
};

impl Service {
    pub(super) async fn lead(
        &self,
        server: &ServerSide,
        write: &Write,
        deadline: Instant,
    ) -> Result<(u64, CommandResponse), RequestError> {
        if server.consensus.is_congested() && current::origin().is_some_and(|origin| !origin.is_urgent) {
            return Err(RequestError::RateLimited(text::shed("too many writes in progress", 1).into()));
        }
        self.check_owner(server, &write.token, &write.command)?;
        let class = cost::class_of(&write.command);
        let admitted = match class {
            Some(class) => current::admit_write(class).await?,
            None => None,
        };
        let reads = txn_reads::queries(cost::operations(&write.command)).next().is_some();
        if reads {
            current::turn_if_costly(0).await?;
        } else if class == Some(overload::Write::Other) {
            // Validation parses the whole request.
            current::turn_for_write(current::request_bytes()).await;
        }
        if self.access.config().enabled && !server.consensus.has_taken_over() {
            // Wait for this new leader to catch up, because it cannot check tokens before then and a retry would be slower. If the wait
            // fails, `permitted` below returns the error.
            let _ = Box::pin(self.reach_read_point(server, deadline)).await;
        }
        if self.needs_primary(server, &write.token) {
            Box::pin(self.resolve_in_primary(&write.token)).await;
        }
        let (command, caller) = match self.permitted(server, &write.token, write.command.clone()) {
            Ok(permitted) => permitted,
            Err(Refused::Error(error)) => return Err(error),
            Err(Refused::Answer(response)) => return Ok((server.hub.applied(), response)),
        };
        let mut result_bytes = 0;
        if reads {
            let (store, ops) = (server.hub.load(), cost::operations(&command));
            txn_reads::check_overlap(&store, ops)?;
            current::reserve_result(|| {
                result_bytes = txn_reads::result_bytes(&store, ops);
                result_bytes
            })?;
        }
        let prepared = prepare::for_log(self, server, command, caller.as_ref(), deadline).await?;
        let (index, response) = propose(server, prepared).await?;
        if class == Some(overload::Write::Other) {
            current::charge(server.consensus.apply_time(index));
        }
        drop(admitted);
        current::turn_for_write(result_bytes).await;
        let response = complete(caller.as_ref(), response)?;
        if restore::is_commit(&write.command) {
            // After a restore, wait until the leader has recreated what the snapshot may lack: the management token, the CA and this node.
            // A timeout does not fail the restore.
            let _ = Box::pin(timeout(self.config.hold, server.readiness.initialized_after(index))).await;
        }
        Ok((index, response))
    }
}

/// Proposes a prepared write. Returns the log index and the response to the client's command, unwrapped from any batch.
async fn propose(server: &ServerSide, prepared: Prepared) -> Result<(u64, CommandResponse), RequestError> {
    if let Some(prerequisite) = prepared.prerequisite {
        server.consensus.propose(*prerequisite).await?;
    }
    // Keep a repeated write out of the log, where its format would end the rollback. `for_log` has made the state current.
    if let Command::EntryChanges(changes) = &prepared.command
        && server.hub.load().has_entry_changes(changes)
    {
        return Ok((server.hub.applied(), CommandResponse::Ok));
    }
    let (index, mut response) = server.consensus.propose(prepared.command).await?;
    prepared.failures.correct(&mut response);
    match (index, response) {
        (index, CommandResponse::Batch(mut responses)) if prepared.is_wrapped => {
            Ok((index, responses.pop().ok_or(RequestError::Unknown)?))
        }
        done => Ok(done),
    }
}

/// Turns a refusal into an error, and applies ACL filtering to the response, because a write transaction may also contain reads.
fn complete(caller: Option<&Caller>, mut response: CommandResponse) -> Result<CommandResponse, RequestError> {
    if let CommandResponse::Refused(text) = response {
        return Err(RequestError::Refused(text));
    }
    if let (Some(caller), CommandResponse::Txn(txn)) = (caller, &mut response)
        && !caller.rights.allows_everything()
    {
        txn.results.retain(|result| reads::sees_result(caller, result));
    }
    Ok(response)
}
