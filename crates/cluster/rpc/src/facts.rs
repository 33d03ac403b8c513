//! What is true of each request: who may send it, who answers it, whether it may be sent again, how long its answer may take,
//! what limits count it as, and what a token has to permit.
//!
//! [`Body::facts`] is the one table. It has no wildcard, so a new request does not compile before somebody has decided all of
//! it; the test below prints it. The server port, the limits and the routing read it and decide nothing of this themselves.

use crate::{
    ServiceConfig,
    envelope::Body,
    message::{DeskRequest, KeyringOp},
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

/// Who may send a request, from the least trusted to the most. What a server of this datacenter is, its certificate says; without
/// certificates everybody is one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Sender {
    /// Neither an agent nor a server: its connection is not for requests. No row of the table admits it.
    Stranger,
    /// An agent that has no certificate yet, and all others.
    Newcomer,
    /// Any agent with a certificate.
    Agent,
    /// A server of any datacenter.
    AnyServer,
    /// A server of this datacenter.
    Server,
}

impl Sender {
    /// The most that `peer` is trusted with.
    fn of(peer: &tls::Peer) -> Self {
        match (&peer.no_server, &peer.not_server) {
            _ if peer.lane != tls::Lane::Requests => Self::Stranger,
            _ if peer.enrolls => Self::Newcomer,
            (Some(_), _) => Self::Agent,
            (None, Some(_)) => Self::AnyServer,
            (None, None) => Self::Server,
        }
    }

    /// Why `peer` may not send this: what it asks for, and what it lacks.
    pub(crate) fn refusal<'a>(self, peer: &'a tls::Peer) -> Option<(&'static str, &'a str)> {
        let lacks = |why: &'a Option<String>| why.as_deref();
        match self {
            _ if Self::of(peer) == Self::Stranger => {
                Some(("a request", "its connection is not for requests"))
            }
            Self::Stranger | Self::Newcomer => None,
            _ if peer.enrolls => Some(("more than a certificate", "it shows none")),
            Self::Agent => None,
            Self::AnyServer => {
                lacks(&peer.no_server).map(|why| ("a request between servers of any datacenter", why))
            }
            Self::Server => lacks(&peer.not_server).map(|why| ("a request between servers", why)),
        }
    }
}

/// Who answers a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Answerer {
    /// The server that it is sent to, and no other.
    This,
    /// Any server of the datacenter.
    Any,
    /// The leader of the datacenter; other servers pass it on.
    Leader,
}

/// What limits count a request as.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Load {
    /// A read.
    Read,
    /// A write.
    Write,
}

/// How long an answer may take.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wait {
    /// The hold time, in which a datacenter finds a leader.
    Hold,
    /// Until the log has taken a write.
    Commit,
    /// Until something changes, at most this long; `None` = the server's default.
    Change(Option<Duration>),
}

/// What a token has to permit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Needs {
    /// Nothing: whoever may send the request may have the answer.
    Open,
    /// This, for the request as a whole.
    One(Resource, Level),
    /// A permission for what the request names: `Service::permit` says which.
    Content,
    /// To be that of a server of this datacenter.
    Server,
    /// What its command changes: `acl::needs` says it of each.
    Command,
    /// The rows of its answer, each for itself: `acl::needs`.
    Rows,
}

/// One row of the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Facts {
    /// Who may send it.
    pub sender: Sender,
    /// Who answers it.
    pub answerer: Answerer,
    /// Whether every server that gets it sees by itself where it has to go, because that depends on more than its datacenter.
    pub self_routing: bool,
    /// Whether it may be sent again when nobody knows what became of it.
    pub repeatable: bool,
    /// How long its answer may take.
    pub wait: Wait,
    /// What limits count it as; `None` for what keeps a datacenter together.
    pub load: Option<Load>,
    /// What its token has to permit.
    pub needs: Needs,
}

/// How long one attempt at a write may wait for its answer.
pub(crate) const WRITE_LIMIT: Duration = Duration::from_secs(30);

impl Facts {
    /// How long a client agent waits for the answer of a server.
    pub(crate) fn patience_with_server(&self, config: &ServiceConfig) -> Duration {
        match self.wait {
            // The server says by itself that there is no leader, once its hold time is over.
            Wait::Hold => config.hold + config.hold / 8,
            Wait::Commit => config.hold.max(WRITE_LIMIT),
            // The server lengthens a wait by up to a sixteenth.
            Wait::Change(longest) => {
                let wait = config.wait(longest);
                wait + wait / 8 + config.hold
            }
        }
    }

    /// How long a server waits for the answer of another datacenter. It ends before the patience of a client agent, which would
    /// blame its own server.
    pub(crate) fn patience_with_datacenter(&self, config: &ServiceConfig) -> Duration {
        match self.wait {
            Wait::Change(longest) => {
                let wait = config.wait(longest);
                wait + wait / 12 + config.hold
            }
            Wait::Hold | Wait::Commit if self.repeatable => config.hold * 3 / 4,
            Wait::Hold | Wait::Commit => config.hold * 2,
        }
    }
}

impl Body {
    /// Its row of the table.
    pub(crate) fn facts(&self) -> Facts {
        use Answerer::{Any, Leader, This};
        let of = |sender, answerer, needs| Facts {
            sender,
            answerer,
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
                // Only servers pass a write on, and have counted it then.
                sender: if *hops > 0 { Sender::Server } else { writer(command) },
                // A refused heartbeat would turn healthy external services critical.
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
                // Its elections may outlast the hold time.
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
                // A server asks it for somebody who sent `Body::Enroll`, and may be a follower.
                CaRequest::Enroll { .. } => of(Sender::Agent, Leader, Needs::Server),
                CaRequest::SignServer { .. } => of(Sender::Server, Leader, Needs::Server),
            },
            Self::Enroll { .. } => of(Sender::Newcomer, This, Needs::Content),
            // The intro token authorizes it.
            Self::AutoConfig(_) => of(Sender::Newcomer, This, Needs::Open),
            Self::RenewCertificate { .. } => of(Sender::Agent, This, Needs::Content),
            Self::RenewSession { .. } => counted(Load::Write, of(Sender::Agent, Leader, Needs::Content)),
            Self::SnapshotOpen { .. } => Facts {
                // Whoever opens it has to give its pieces, too.
                self_routing: true,
                ..counted(Load::Read, of(Sender::Agent, Any, Needs::One(Resource::Acl, Level::Write)))
            },
            // Each piece is given once. Who was let in to open the archive knows its number.
            Self::SnapshotNext { .. } => once(of(Sender::Agent, This, Needs::Open)),
            Self::Formats { .. } => {
                counted(Load::Read, of(Sender::Agent, Any, Needs::One(Resource::Operator, Level::Read)))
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
                    // The establishment secret authenticates it.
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
