//! Describes requests to the governor: who sent them, how urgent they are, and what they are about.

use super::Service;
use crate::{
    envelope::{Body, Envelope},
    facts::Wait,
    migration::{Effect, MigrationRequest},
};
use overload::{Name, Origin, Request, Source};
use std::{mem::discriminant, net::IpAddr};
use types::{
    SecretToken, Str,
    command::{Command, KvOp},
    entry::RequestArea,
    query::Query,
};

impl Service {
    /// Whether this agent knows `token` without asking. Anybody can invent others, so those get no share of their own.
    pub(super) fn knows_token(&self, token: &SecretToken) -> bool {
        match &self.server {
            _ if !self.access.config().enabled => false,
            Some(_) => self.token_tenancy_now(token).is_some(),
            None => self.learned.caller(token).is_some(),
        }
    }

    /// Describes a request from the agent at `from`. Without `relayed`, it is that agent's own, or the agent is older than format 6.
    pub(super) fn request_of(&self, from: IpAddr, relayed: Option<Origin>, envelope: &Envelope) -> Request {
        let (from, body) = (from.to_canonical(), &envelope.body);
        let origin = relayed.map_or_else(
            || Origin {
                source: Source::direct(Some(from)),
                route: Str::from_iter(["rpc:", body.area().unwrap_or(RequestArea::Internal).as_str()]),
                is_urgent: is_urgent(body),
            },
            |origin| origin.through(from),
        );
        let caller = (origin.source, &origin.route);
        let (kind, blocks) = if let Body::Query { query, options, .. } = body {
            let query = if let Query::Changes(changes) = query { &changes.listing } else { query };
            let rows = (!options.filter.as_deref().is_some_and(Request::is_complex)).then_some(query);
            (self.governor.hash((caller, rows, options.filter.is_some())), options.min_index > 0)
        } else {
            (self.governor.hash((caller, discriminant(body))), matches!(body.facts().wait, Wait::Change(_)))
        };
        let token =
            if self.access.config().enabled { envelope.token.clone() } else { SecretToken::default() };
        Request { origin, token, kind, blocks }
    }
}

/// Whether an agent needs its own request to keep sessions and health current.
#[expect(clippy::wildcard_enum_match_arm, reason = "other requests are not urgent")]
fn is_urgent(body: &Body) -> bool {
    match body {
        Body::RenewSession { .. } => true,
        Body::Migration(MigrationRequest::Forward(call)) => call.effect == Effect::Renewal,
        // Anti-entropy compares before it writes.
        Body::Query { query: Query::NodeState { .. }, .. } => true,
        Body::Submit { command, .. } if changes_health(command) => true,
        _ => body.facts().load.is_none() || body.area().is_none(),
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "anti-entropy and the checkers of external nodes send only these"
)]
fn changes_health(command: &Command) -> bool {
    match command {
        Command::Batch(commands) => commands.iter().any(changes_health),
        Command::Register(register) => !register.checks.is_empty() || register.service.is_none(),
        Command::Deregister(_) | Command::External(_) | Command::CheckStatus(_) => true,
        _ => false,
    }
}

/// The service or key prefix under which a request is counted.
#[expect(clippy::wildcard_enum_match_arm, reason = "other requests name no service or key")]
pub(super) fn name_of(body: &Body) -> Option<Name> {
    match body {
        Body::Query { query, .. } => name_of_query(query),
        Body::Submit { command, .. } => name_of_command(command),
        _ => None,
    }
}

/// The service or key prefix under which a query is counted.
#[expect(clippy::wildcard_enum_match_arm, reason = "other queries name no service or key")]
pub fn name_of_query(query: &Query) -> Option<Name> {
    match query {
        Query::KvGet { tenancy, key } => Name::key(tenancy, key),
        Query::KvList { tenancy, prefix } | Query::KvKeys { tenancy, prefix, .. } => {
            Name::key(tenancy, prefix)
        }
        Query::ServiceNodes { tenancy, service, .. }
        | Query::ServiceChecks { tenancy, service, .. }
        | Query::ServiceHealth { tenancy, service, .. }
        | Query::VirtualIp { tenancy, service, .. }
        | Query::Chain { tenancy, service }
        | Query::GatewayServices { tenancy, gateway: service } => Name::service(tenancy, service),
        Query::GroupHealth(lookup) => Name::service(&lookup.tenancy, &lookup.service),
        Query::Changes(changes) => name_of_query(&changes.listing),
        Query::Merged(query) | Query::AllNamespaces { query, .. } => name_of_query(query),
        _ => None,
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "other commands name no service or key")]
pub(super) fn name_of_command(command: &Command) -> Option<Name> {
    match command {
        Command::Kv { tenancy, op } => match op {
            KvOp::Delete { key } | KvOp::DeleteCas { key, .. } | KvOp::DeleteTree { prefix: key } => {
                Name::key(tenancy, key)
            }
            write => Name::key(tenancy, write.written_key()?),
        },
        Command::Register(register) => match &register.service {
            Some(service) => Name::service(&service.tenancy, &service.service),
            None => {
                let check = register.checks.iter().find(|check| !check.service_name.is_empty())?;
                Name::service(&check.tenancy, &check.service_name)
            }
        },
        Command::Batch(commands) => commands.iter().find_map(name_of_command),
        _ => None,
    }
}
