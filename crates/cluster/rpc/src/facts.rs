//! The properties of each RPC: allowed senders, handling server, retry safety, timeout, rate limit class and required permissions.
//!
//! [`Body::facts`] defines them all in one table, which the server port, rate limits and routing read. The table has no wildcard arm, so a
//! new request does not compile until its properties are specified. A test prints the table.

use crate::{
    ServiceConfig,
    envelope::Body,
    message::{DeskRequest, KeyringOp},
    migration::{
        COPY_TIMEOUT, Effect, HELD_WRITE_INTERVAL, HELD_WRITE_TIMEOUT, MigrationRequest, SEND_TIMEOUT,
    },
};
use acl::{Level, Resource};
use std::time::Duration;
use types::{
    ca::CaRequest,
    command::{Command, Writer},
    external::{ExternalOp, ExternalQuery},
    login::LoginRequest,
    peering::PeeringOp,
    query::Query,
};

/// A sender's trust level, from lowest to highest. A peer's level comes from its certificate. If certificates are not used, every peer
/// counts as a local server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Sender {
    /// A peer whose connection is not for RPC. It may send no request.
    Stranger,
    /// Any agent, even one without a certificate yet.
    Newcomer,
    /// Any agent with a certificate may send the request.
    Agent,
    /// A server of any datacenter may send the request.
    AnyServer,
    /// Only a server of this datacenter may send the request.
    Server,
}

impl Sender {
    /// Returns the highest trust level of `peer`.
    fn of(peer: &tls::Peer) -> Self {
        match (&peer.no_server, &peer.not_server) {
            _ if peer.lane != tls::Lane::Requests => Self::Stranger,
            _ if peer.enrolls => Self::Newcomer,
            (Some(_), _) => Self::Agent,
            (None, Some(_)) => Self::AnyServer,
            (None, None) => Self::Server,
        }
    }

    /// If `peer` is below this trust level, returns a description of the request and the reason for rejecting it.
    pub(crate) fn refusal<'a>(self, peer: &'a tls::Peer) -> Option<(&'static str, &'a str)> {
        let lacks = |why: &'a Option<String>| why.as_deref();
        match self {
            _ if Self::of(peer) == Self::Stranger => {
                Some(("a request", "its connection is not for requests"))
            }
            Self::Stranger | Self::Newcomer => None,
            _ if peer.enrolls => Some(("more than a certificate", "it presented none")),
            Self::Agent => None,
            Self::AnyServer => {
                lacks(&peer.no_server).map(|why| ("a request between servers of any datacenter", why))
            }
            Self::Server => lacks(&peer.not_server).map(|why| ("a request between servers", why)),
        }
    }
}

/// Which server handles a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Responder {
    /// The server that receives the request must answer it itself.
    This,
    /// Any server of the datacenter can answer the request.
    Any,
    /// The datacenter's leader. Other servers forward the request.
    Leader,
}

/// The rate limit class of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Load {
    /// The request counts against the read rate limit.
    Read,
    /// The request counts against the write rate limit.
    Write,
}

/// The timeout class of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wait {
    /// The RPC hold timeout, which allows for a leader election.
    Hold,
    /// Until the write is committed.
    Commit,
    /// Until Consul has answered, or this cluster has taken over from it.
    Consul,
    /// A blocking query with this maximum wait; `None` means the server's default.
    Change(Option<Duration>),
}

/// The ACL permissions that a request requires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Needs {
    /// No permission is required.
    Open,
    /// One fixed permission.
    One(Resource, Level),
    /// A permission that depends on the request's content; see `Service::permit`.
    Content,
    /// The token of this datacenter's servers.
    Server,
    /// The permissions for the command; see `acl::needs`.
    Command,
    /// Permissions are checked per result row; see `acl::needs`.
    Rows,
}

/// The properties of one request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Facts {
    /// The minimum trust level of the sender.
    pub sender: Sender,
    /// Which server handles the request.
    pub responder: Responder,
    /// Whether the request's handler does its own routing, because the route depends on more than the datacenter.
    pub self_routing: bool,
    /// Whether the request is safe to retry after an unknown outcome.
    pub repeatable: bool,
    /// The timeout class.
    pub wait: Wait,
    /// The rate limit class; `None` for exempt requests that the cluster needs to operate.
    pub load: Option<Load>,
    /// The required ACL permissions.
    pub needs: Needs,
}

pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

impl Facts {
    /// Returns a client agent's timeout for a request to a server. It outlasts the server's own waits, for a leader or for another
    /// datacenter, so that the server reports such a failure and is not itself marked as failed. `is_remote` is whether the request names
    /// another datacenter.
    pub(crate) fn server_timeout(&self, config: &ServiceConfig, is_remote: bool) -> Duration {
        let outlasting = config.hold.max(self.remote_timeout(config)) + config.hold / 8;
        match self.wait {
            Wait::Hold if is_remote => outlasting,
            Wait::Hold => config.hold + config.hold / 8,
            // A write may be forwarded to the primary datacenter without naming it.
            Wait::Commit => outlasting.max(WRITE_TIMEOUT),
            Wait::Consul => outlasting,
            // Allow for jitter, of which the server adds up to a sixteenth of the wait.
            Wait::Change(longest) => {
                let wait = config.wait(longest);
                wait + wait / 8 + config.hold
            }
        }
    }

    /// Returns a server's timeout for a request to another datacenter.
    pub(crate) fn remote_timeout(&self, config: &ServiceConfig) -> Duration {
        match self.wait {
            Wait::Change(longest) => {
                let wait = config.wait(longest);
                wait + wait / 12 + config.hold
            }
            // After its last attempt, the server catches up and may have to void the snapshot.
            Wait::Consul => {
                HELD_WRITE_TIMEOUT + HELD_WRITE_INTERVAL + SEND_TIMEOUT + 2 * config.hold + COPY_TIMEOUT
            }
            Wait::Hold | Wait::Commit if self.repeatable => config.hold * 3 / 4,
            Wait::Hold | Wait::Commit => config.hold * 2,
        }
    }
}

impl Body {
    pub(crate) fn facts(&self) -> Facts {
        use Responder::{Any, Leader, This};
        let of = |sender, responder, needs| Facts {
            sender,
            responder,
            self_routing: false,
            repeatable: true,
            wait: Wait::Hold,
            load: None,
            needs,
        };
        let once = |facts| Facts { repeatable: false, ..facts };
        let counted = |load, facts| Facts { load: Some(load), ..facts };
        match self {
            Self::Submit { command, hops, .. } => Facts {
                // Only servers forward writes, and a forwarded write was already counted against the rate limit.
                sender: if *hops > 0 { Sender::Server } else { writer(command) },
                // Heartbeats of agents that run external checks are exempt. Rejecting one would turn healthy external services critical.
                load: (*hops == 0 && !is_checker_report(command)).then_some(Load::Write),
                wait: Wait::Commit,
                self_routing: true,
                ..once(of(Sender::Agent, Leader, Needs::Command))
            },
            Self::Query { query, options, .. } => Facts {
                load: (!matches!(query, Query::External(ExternalQuery::Assigned { .. })))
                    .then_some(Load::Read),
                self_routing: true,
                wait: if options.min_index > 0 { Wait::Change(options.max_wait) } else { Wait::Hold },
                ..of(Sender::Agent, Any, Needs::Rows)
            },
            Self::ReadPoint | Self::PromiseBootstrap { .. } => of(Sender::Server, This, Needs::Open),
            Self::Status | Self::Datacenters => of(Sender::Agent, Any, Needs::Open),
            Self::RemoveServer { .. } => {
                once(of(Sender::Agent, Leader, Needs::One(Resource::Operator, Level::Write)))
            }
            Self::TransferLeader { .. } => Facts {
                // The elections of a leadership transfer may outlast the hold timeout.
                wait: Wait::Commit,
                ..once(of(Sender::Agent, Leader, Needs::One(Resource::Operator, Level::Write)))
            },
            Self::RaftConfiguration | Self::Federation | Self::Autopilot => {
                of(Sender::Agent, Leader, Needs::One(Resource::Operator, Level::Read))
            }
            Self::Authority(request) => match request {
                CaRequest::Sign { .. } => of(Sender::Agent, Leader, Needs::Content),
                CaRequest::Configure(_) => {
                    of(Sender::Agent, Leader, Needs::One(Resource::Operator, Level::Write))
                }
                CaRequest::SignIntermediate { .. } => {
                    of(Sender::AnyServer, Leader, Needs::One(Resource::Operator, Level::Write))
                }
                // A server, possibly a follower, sends this on behalf of an agent that sent `Body::Enroll`.
                CaRequest::Enroll { .. } => of(Sender::Agent, Leader, Needs::Server),
                CaRequest::SignServer { .. } => of(Sender::Server, Leader, Needs::Server),
            },
            Self::Enroll { .. } => of(Sender::Newcomer, This, Needs::Content),
            // The intro token in the request authorizes it, so no ACL permission is needed.
            Self::AutoConfig(_) => of(Sender::Newcomer, This, Needs::Open),
            Self::RenewCertificate { .. } => of(Sender::Agent, This, Needs::Content),
            Self::RenewSession { .. } => counted(Load::Write, of(Sender::Agent, Leader, Needs::Content)),
            Self::SnapshotOpen { .. } => Facts {
                // The server that opens the snapshot must also serve its chunks.
                self_routing: true,
                ..counted(Load::Read, of(Sender::Agent, Any, Needs::One(Resource::Acl, Level::Write)))
            },
            // This is not retried, because each chunk is served once. It needs no permission, because only an authorized `SnapshotOpen`
            // returns the stream ID.
            Self::SnapshotNext { .. } => once(of(Sender::Agent, This, Needs::Open)),
            Self::Formats { .. } => {
                counted(Load::Read, of(Sender::Agent, Any, Needs::One(Resource::Operator, Level::Read)))
            }
            Self::Top { .. } | Self::Observe { .. } => {
                of(Sender::Agent, Any, Needs::One(Resource::Operator, Level::Read))
            }
            Self::Migration(MigrationRequest::Phase) => {
                of(Sender::Agent, Leader, Needs::One(Resource::Operator, Level::Read))
            }
            Self::Migration(MigrationRequest::Finish { .. }) => Facts {
                wait: Wait::Commit,
                ..of(Sender::Agent, Leader, Needs::One(Resource::Acl, Level::Write))
            },
            // Consul checks the token.
            Self::Migration(MigrationRequest::Forward(call)) => {
                let facts = Facts { wait: Wait::Consul, ..of(Sender::Agent, Any, Needs::Open) };
                match call.effect {
                    Effect::Write => counted(Load::Write, once(facts)),
                    Effect::Renewal => counted(Load::Write, facts),
                    Effect::Read { blocks, .. } => counted(
                        Load::Read,
                        Facts { wait: blocks.map_or(Wait::Commit, Wait::Change), ..facts },
                    ),
                }
            }
            Self::Desk(request) => match request {
                DeskRequest::Fire(_) | DeskRequest::FireInPartition { .. } => {
                    counted(Load::Write, once(of(Sender::Agent, Any, Needs::Content)))
                }
                DeskRequest::Coordinate(_) => of(Sender::Agent, Any, Needs::Content),
                DeskRequest::WanCoordinates => of(Sender::Agent, Any, Needs::Open),
                DeskRequest::Keyring { op, .. } | DeskRequest::PartitionKeyring { op, .. } => {
                    let level = if *op == KeyringOp::List { Level::Read } else { Level::Write };
                    of(Sender::Agent, Any, Needs::One(Resource::Keyring, level))
                }
            },
            Self::Peering(request) => {
                let write = |sender, needs| Facts {
                    wait: Wait::Commit,
                    ..counted(Load::Write, once(of(sender, Leader, needs)))
                };
                match request.op {
                    PeeringOp::Streams => counted(Load::Read, of(Sender::Agent, Leader, Needs::Content)),
                    PeeringOp::GenerateToken { .. }
                    | PeeringOp::Establish { .. }
                    | PeeringOp::Delete { .. } => write(Sender::Agent, Needs::Content),
                    // The establishment secret authenticates the request, so no ACL permission is needed.
                    PeeringOp::Exchange { .. } => write(Sender::Server, Needs::Open),
                }
            }
            Self::Login(request) => Facts {
                wait: Wait::Commit,
                ..counted(
                    Load::Write,
                    once(of(
                        Sender::Agent,
                        Any,
                        match request {
                            LoginRequest::SetMethod(_) | LoginRequest::SetRule { .. } => Needs::Content,
                            LoginRequest::Login(_)
                            | LoginRequest::OidcStart(_)
                            | LoginRequest::OidcReturn(_) => Needs::Open,
                        },
                    )),
                )
            },
        }
    }
}

/// Whether a command is the heartbeat of an agent that runs external checks.
pub(crate) fn is_checker_report(command: &Command) -> bool {
    matches!(command, Command::External(command) if matches!(command.op, ExternalOp::Report { .. }))
}

fn writer(command: &Command) -> Sender {
    match command.facts().writer {
        Writer::Agent => Sender::Agent,
        Writer::AnyServer => Sender::AnyServer,
        Writer::Server => Sender::Server,
    }
}

#[cfg(test)]
pub(crate) mod tests;
