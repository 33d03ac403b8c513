//! The rewrites that a command undergoes on its way to the Raft log, in the order in which they are applied.
//!
//! | Stage | Rewrite | Reason |
//! |---|---|---|
//! | [`Service::on_arrival`] | Marks the deletion of the last export resource | Agents before format 4 keep resources inside the entry |
//! | [`before_routing`] | Spells a token's accessor ID as it is stored | The stored token decides which datacenter applies the write |
//! | [`before_forwarding`], [`for_log`] | Replaces a check-and-set index with the stored one | Clients read a derived index of gateways and routes |
//! | [`Service::permitted`] | Pins tenancies and times of ACL objects and namespaces | Authorization must see the final form |
//! | [`for_log`] | Turns the status of a check into a registration | The log keeps its format |
//! | [`for_log`] | Spells the names of linked policies and roles as they are stored | Applying compares them exactly |
//! | [`for_log`] | Chooses the command of a prepared query | Its pattern decides the format |
//! | [`for_log`] | Batches an `exported-services` entry with the conversion of its resources | Both must apply at one index |
//! | [`for_log`] | Uses the format 2 form of a config entry write | Format 1 ignores tenancies |
//! | [`for_log`] | Wraps a command in [`Command::Revised`] | Old logs must replay by the original rules |
//! | [`for_log`] | Wraps a write of keys with a history in [`Command::Stamped`] | The history records its time and token |
//! | [`for_log`] | Enables virtual IPs before a terminating gateway is written | Old logs must replay without them |

use crate::service::{ServerSide, Service, export_resources};
use acl::Caller;
use catalog::{RevisedFailures, Revision};
use tokio::time::Instant;
use types::{
    RequestError, SecretToken, Str,
    command::{Command, CommandResponse},
    kv_history::Stamp,
    kv_replica::ReplicaOp,
};

/// The format version that a config entry command needs after [`Command::renewed`] has converted it from its format 1 form.
const RENEWED_FORMAT: u8 = 2;

/// What the leader proposes for one write.
pub(super) struct Prepared {
    /// A separate log entry to commit before the write.
    pub prerequisite: Option<Box<Command>>,
    pub command: Command,
    /// Whether `command` is a batch whose last element is the client's write.
    pub is_wrapped: bool,
    pub failures: RevisedFailures,
}

impl Service {
    /// Submits a write that arrived over RPC from an agent whose format version is `format`.
    pub(in crate::service) async fn on_arrival(
        &self,
        datacenter: Option<Str>,
        token: SecretToken,
        mut command: Command,
        hops: u8,
        format: u8,
    ) -> Result<(u64, CommandResponse), RequestError> {
        if let Command::ConfigEntrySet { entry, cas: Some(_) } = &mut command
            && export_resources::is_written_without_resources(entry, format)
        {
            Box::pin(self.mark_last_deletion(datacenter.clone(), token.clone(), entry)).await?;
        }
        self.submit_inner(datacenter, token, command, hops).await
    }
}

/// Rewrites `command` before its datacenter is chosen. Every server that handles the write runs this step.
pub(super) async fn before_routing(
    service: &Service,
    server: &ServerSide,
    command: &mut Command,
) -> Result<(), RequestError> {
    if matches!(command, Command::Acl(_)) {
        if service.access.secondary {
            service.await_state(server).await?;
        }
        server.hub.load().use_stored_accessor(command);
    }
    Ok(())
}

/// In a check-and-set of an API gateway or route, replaces the derived `ModifyIndex` that the client read with the entry's stored index. A
/// follower does this before forwarding the write, because an older leader would not.
pub(super) fn before_forwarding(server: &ServerSide, command: &mut Command) {
    server.hub.load().use_stored_cas(command);
}

/// Applies the leader's rewrites to an authorized write. A rewrite that needs a newer format applies only once every server supports
/// it.
pub(super) async fn for_log(
    service: &Service,
    server: &ServerSide,
    mut command: Command,
    caller: Option<&Caller>,
    deadline: Instant,
) -> Result<Prepared, RequestError> {
    let is_understood = |format| server.consensus.refusal(format).is_none();
    if matches!(&command, Command::KvReplica(replica) if matches!(replica.op, ReplicaOp::Enable { .. }))
        && !service.access.secondary
    {
        return Err(RequestError::Refused(
            "only a secondary datacenter can replicate a prefix, and this is the primary".into(),
        ));
    }
    if matches!(command, Command::Primary(_)) && !service.access.secondary {
        return Err(RequestError::Refused(
            "only a secondary datacenter can accept a primary, and this is the primary".into(),
        ));
    }
    if matches!(command, Command::KvHistory(_) | Command::KvReplica(_) | Command::EntryChanges(_)) {
        // Catch up first: a new leader may not yet have applied the writes on which the admission of this one depends.
        Box::pin(service.reach_read_point(server, deadline)).await?;
    }
    {
        let store = server.hub.load();
        store.use_stored_check(&mut command).map_err(RequestError::Refused)?;
        store.use_stored_cas(&mut command);
        store.admit(&command).map_err(RequestError::Refused)?;
        store.use_stored_link_names(&mut command);
    }
    command = catalog::prepare(command).map_err(RequestError::Refused)?;

    let mut is_wrapped = false;
    if catalog::writes_exports(&command) {
        // Catch up first: a new leader may not yet have applied the latest export resources.
        Box::pin(service.reach_read_point(server, deadline)).await?;
        let mut batch = server.hub.load().export_conversions(&command);
        if batch.first().is_some_and(|conversion| is_understood(conversion.format())) {
            batch.push(command);
            command = Command::Batch(batch);
            is_wrapped = true;
        }
    }

    if command.is_dated() && is_understood(RENEWED_FORMAT) {
        command = command.renewed();
    }

    let store = server.hub.load();
    let Revision { command: revised, failures } = store.revise(&command);
    if let Some(revised) = revised.filter(|revised| is_understood(revised.format())) {
        command = revised;
    }

    if store.records_writer_of(&command) && is_understood(types::kv_history::FORMAT) {
        let token = caller.filter(|caller| !caller.rights.allows_everything());
        let stamp = Stamp {
            time_ms: server.clock.unix_ms(),
            accessor: token.map(|caller| caller.accessor.clone()).unwrap_or_default(),
        };
        command = Command::Stamped { stamp, command: Box::new(command) };
    }

    // Before a terminating gateway is written, enable virtual IPs for such gateways. Skip this if some server does not support either
    // command, because a rejected write must change nothing.
    let enables_vips = command.writes_terminating_gateway()
        && is_understood(Command::EnableGatewayVips.format().max(command.format()));
    let prerequisite = enables_vips.then(|| Box::new(Command::EnableGatewayVips));
    Ok(Prepared { prerequisite, command, is_wrapped, failures })
}
