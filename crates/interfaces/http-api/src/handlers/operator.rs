//! `/v1/operator/*`

use super::common::done;
use crate::{
    context::{Ctx, parse_bool},
    error::{HttpError, status_of},
    options::{Family, query_options},
    port::PeerSelector,
    read::Read,
    reply::Reply,
};
use bytes::Bytes;
use http::{Method, StatusCode};
use rpc::{
    message::{KeyringOp, KeyringPool},
    report::{AutopilotReport, ServerReport, ServerRole, UpgradeReport, ZoneReport},
};
use runtime::BoxFuture;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use types::{
    Denial, Str,
    command::{Command, CommandResponse},
    entry::RequestArea,
    member::MemberStatus,
    query::{Query, QueryResponse, QueryResult},
    validate::error_list,
};

/// Lists the groups of requests that `ExcludeEndpoints` of the `rate-limit` entry can name.
pub(crate) fn rpc_methods<'a>(_ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    let mut names: Vec<_> = RequestArea::limited().map(|(area, writes)| area.method(writes)).collect();
    names.sort_unstable();
    Box::pin(std::future::ready(Ok(Reply::json(json!(names).to_string()))))
}

pub(crate) fn raft_configuration<'a>(
    ctx: &'a Ctx<'a>,
    _body: Bytes,
) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let stale = ctx.params.has("stale");
        let c = ctx.agent().raft_configuration(ctx.datacenter().as_deref(), stale, ctx.token()).await?;
        let servers: Vec<Value> = c
            .servers
            .iter()
            .map(|s| {
                json!({
                    "ID": s.id, "Node": s.node, "Address": s.address, "Leader": s.leader,
                    "ProtocolVersion": "3", "Voter": s.voter, "LastIndex": s.last_index,
                })
            })
            .collect();
        Ok(Reply::json(json!({ "Servers": servers, "Index": c.index }).to_string()))
    })
}

pub(crate) fn raft_peer<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let selector = match (ctx.params.get("id"), ctx.params.get("address")) {
            ("", "") => {
                return Err(HttpError::bad_request(
                    "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove",
                ));
            }
            (id, "") => PeerSelector::Id(Str::new(id)),
            ("", address) => PeerSelector::Address(Str::new(address)),
            _ => return Err(HttpError::bad_request("Must specify only one of ?id or ?address")),
        };
        done(ctx.agent().raft_remove_peer(ctx.datacenter().as_deref(), selector, ctx.token()).await)
    })
}

pub(crate) fn transfer_leader<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let id = Some(ctx.params.get("id")).filter(|id| !id.is_empty());
        ctx.agent().raft_transfer_leader(id, ctx.token()).await?;
        Ok(Reply::json(r#"{"Success":true}"#))
    })
}

pub(crate) fn keyring<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        // Answers take the shortest way here, so it only has to be right.
        relay_factor(ctx)?;
        let local_only = local_only(ctx)?;
        let list = *ctx.method == Method::GET;
        let op = if list {
            KeyringOp::List
        } else {
            let key = api::request::keyring_key(&body).map_err(|e| HttpError::decode(&e))?;
            match *ctx.method {
                Method::POST => KeyringOp::Install(key),
                Method::PUT => KeyringOp::Use(key),
                _ => KeyringOp::Remove(key),
            }
        };
        // Not `partition`, which clients add to every request: it would silently narrow a rotation.
        let only = Some(ctx.params.get("only-partition")).filter(|name| !name.is_empty());
        if local_only && only.is_some() {
            return Err(HttpError::bad_request("local-only and only-partition cannot be combined"));
        }
        let only = only.map(|name| types::Tenancy::new(name, ""));
        let pools = ctx.agent().keyring(op, local_only, only, ctx.token()).await?;
        let errors = pool_errors(&pools);
        let some_succeeded = pools.iter().any(|p| p.error.is_empty());
        let lists_partial = list && some_succeeded && ctx.params.has("partial");
        if !errors.is_empty() && !lists_partial {
            let mut message = error_list(errors.iter());
            if some_succeeded {
                message.push_str(&pool_results(&pools));
            }
            // An ACL refusal from any datacenter (403) takes precedence over a rate limit.
            let status = pools.iter().filter_map(|p| Denial::of_message(&p.error)).map(status_of).min();
            return Err(HttpError::new(status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), message));
        }
        if !list {
            return Ok(Reply::empty());
        }
        Ok(Reply::json(Value::from(pools.iter().map(pool).collect::<Vec<_>>()).to_string()))
    })
}

fn relay_factor(ctx: &Ctx<'_>) -> Result<u8, HttpError> {
    let text = ctx.params.get("relay-factor");
    if text.is_empty() {
        return Ok(0);
    }
    let n: i64 =
        text.parse().map_err(|e| HttpError::bad_request(format!("Error parsing relay factor: {e}")))?;
    u8::try_from(n)
        .ok()
        .filter(|n| *n <= 5)
        .ok_or_else(|| HttpError::bad_request("Invalid relay-factor: Relay factor must be in range: [0, 5]"))
}

fn local_only(ctx: &Ctx<'_>) -> Result<bool, HttpError> {
    let text = ctx.params.get("local-only");
    if text.is_empty() {
        return Ok(false);
    }
    let local_only = parse_bool(text).ok_or_else(|| {
        HttpError::bad_request(format!(
            "Error parsing local-only: {} is not a bool",
            api::decode::quote(text)
        ))
    })?;
    if local_only && *ctx.method != Method::GET {
        return Err(HttpError::bad_request(
            "Invalid use of local-only: local-only can only be set for list requests",
        ));
    }
    Ok(local_only)
}

/// The failures of all pools, a line for the pool and one for each member.
fn pool_errors(pools: &[KeyringPool]) -> Vec<String> {
    let mut out = Vec::new();
    for p in pools.iter().filter(|p| !p.error.is_empty()) {
        out.push(format!("{} error: {}", pool_name(p), p.error));
        out.extend(p.messages.iter().map(|(node, text)| format!("{node}: {text}")));
    }
    out
}

fn pool_name(p: &KeyringPool) -> String {
    let partition = p.partition.as_ref().map(|name| format!(" [partition: {name}]")).unwrap_or_default();
    if p.wan { "WAN".to_owned() } else { format!("{} (LAN){partition}", p.datacenter) }
}

/// Where an operation took effect. It names no keys, because error messages end up in logs.
fn pool_results(pools: &[KeyringPool]) -> String {
    let mut out = "Result by pool:\n".to_owned();
    for p in pools {
        let result = if p.error.is_empty() { "succeeded" } else { "failed" };
        out.push_str(&format!("\t{}: {result}\n", pool_name(p)));
    }
    out
}

fn pool(p: &KeyringPool) -> Value {
    let mut v = json!({
        "WAN": p.wan, "Datacenter": p.datacenter, "Segment": "", "Keys": p.keys, "PrimaryKeys": p.primary_keys,
        "NumNodes": p.num_nodes,
    });
    if !p.error.is_empty() {
        v["Error"] = json!(p.error);
    }
    if let Some(partition) = &p.partition {
        v["Partition"] = json!(partition);
    }
    for (member, message) in &p.messages {
        v["Messages"][member.as_str()] = json!(message);
    }
    v
}

pub(crate) fn autopilot(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let mut options = query_options(ctx, Family::Other)?;
    // Not a blocking endpoint.
    options.min_index = 0;
    Ok(Read::plain(Query::Autopilot, options))
}

pub(crate) fn set_autopilot<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let config = api::request::autopilot_config(&body)
            .map_err(|e| HttpError::bad_request(format!("Error parsing autopilot config: {e}")))?;
        let cas = match ctx.params.get("cas") {
            "" if !ctx.params.has("cas") => None,
            text => Some(text.parse::<u64>().map_err(|e| {
                HttpError::bad_request(format!("Error parsing cas value: {}: {e}", api::decode::quote(text)))
            })?),
        };
        let command = Command::AutopilotSet { config, cas };
        let (_index, answer) =
            ctx.server.submit.submit(ctx.datacenter().as_deref(), &ctx.token(), command).await?;
        Ok(Reply::bool(!matches!(answer, CommandResponse::Bool(false))))
    })
}

pub(crate) fn autopilot_health<'a>(
    ctx: &'a Ctx<'a>,
    _body: Bytes,
) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let report = ctx.agent().autopilot(ctx.datacenter().as_deref(), ctx.token()).await?;
        let disks = disk_problems(ctx);
        let servers: Vec<Value> = report
            .servers
            .iter()
            .map(|s| {
                let server = json!({
                    "ID": s.id, "Name": s.name, "Address": s.address, "SerfStatus": s.status.as_str(),
                    "Version": s.version, "Leader": s.leader, "LastContact": last_contact(s),
                    "LastTerm": s.last_term, "LastIndex": s.last_index, "Healthy": s.healthy, "Voter": s.voter,
                    "StableSince": stable_since(s),
                });
                with_disk(server, s, &disks)
            })
            .collect();
        let body = json!({
            "Healthy": report.healthy, "FailureTolerance": report.failure_tolerance, "Servers": servers,
        });
        let status = if report.healthy { StatusCode::OK } else { StatusCode::TOO_MANY_REQUESTS };
        Ok(Reply::json(body.to_string()).status(status))
    })
}

pub(crate) fn autopilot_state<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let report = ctx.agent().autopilot(ctx.datacenter().as_deref(), ctx.token()).await?;
        Ok(Reply::json(state(&report, &disk_problems(ctx)).to_string()))
    })
}

/// The problems that the live servers of this agent's datacenter report in gossip, by node ID.
fn disk_problems(ctx: &Ctx<'_>) -> BTreeMap<Str, Str> {
    let members = ctx.agent().members(false).unwrap_or_default();
    let live = members.iter().filter(|member| member.status == MemberStatus::Alive);
    live.filter_map(|member| Some((member.tags.get("id")?.clone(), member.tags.get("disk")?.clone())))
        .collect()
}

fn with_disk(mut out: Value, server: &ServerReport, disks: &BTreeMap<Str, Str>) -> Value {
    if let Some(problem) = disks.get(&server.id) {
        out["Disk"] = json!(problem);
    }
    out
}

fn state(report: &AutopilotReport, disks: &BTreeMap<Str, Str>) -> Value {
    let servers: serde_json::Map<String, Value> =
        report.servers.iter().map(|s| (s.id.to_string(), with_disk(server_state(s), s, disks))).collect();
    let ids = |wanted: fn(&ServerReport) -> bool| {
        report.servers.iter().filter(|s| wanted(s)).map(|s| s.id.as_str()).collect::<Vec<_>>()
    };
    let mut out = json!({
        "Healthy": report.healthy,
        "FailureTolerance": report.failure_tolerance,
        "OptimisticFailureTolerance": report.optimistic_failure_tolerance,
        "Servers": servers,
        "Leader": ids(|s| s.leader).first().copied().unwrap_or_default(),
        "Voters": ids(|s| s.voter),
    });
    // Both are left out when there are none.
    let replicas = ids(|s| s.role == ServerRole::ReadReplica);
    if !replicas.is_empty() {
        out["ReadReplicas"] = json!(replicas);
    }
    if !report.zones.is_empty() {
        let zones: serde_json::Map<String, Value> = report.zones.iter().map(zone_state).collect();
        out["RedundancyZones"] = Value::Object(zones);
    }
    if let Some(upgrade) = &report.upgrade {
        for server in &report.servers {
            if let Some(version) = upgrade.versions.get(&server.id) {
                out["Servers"][server.id.as_str()]["UpgradeVersion"] = json!(version);
            }
        }
        out["Upgrade"] = upgrade_state(report, upgrade);
    }
    out
}

fn upgrade_state(report: &AutopilotReport, upgrade: &UpgradeReport) -> Value {
    let lists = |zone: Option<&Str>| {
        let mut lists = BTreeMap::<String, Vec<&Str>>::new();
        for server in report.servers.iter().filter(|server| {
            zone.is_none_or(|zone| server.zone == *zone && server.role != ServerRole::ReadReplica)
        }) {
            let version =
                if upgrade.versions.get(&server.id) == Some(&upgrade.target) { "Target" } else { "Other" };
            let role = match (server.role, server.voter) {
                (ServerRole::ReadReplica, _) => "ReadReplicas",
                (_, true) => "Voters",
                (_, false) => "NonVoters",
            };
            lists.entry(format!("{version}Version{role}")).or_default().push(&server.id);
        }
        json!(lists)
    };
    let mut out = lists(None);
    out["Status"] = json!(upgrade.status);
    out["TargetVersion"] = json!(upgrade.target);
    for zone in &report.zones {
        out["RedundancyZones"][zone.name.as_str()] = lists(Some(&zone.name));
    }
    out
}

fn server_state(s: &ServerReport) -> Value {
    let status = match (s.leader, s.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "non-voter",
    };
    let mut out = json!({
        "ID": s.id, "Name": s.name, "Address": s.address, "NodeStatus": s.status.as_str(),
        "Version": s.version, "LastContact": last_contact(s),
        "LastTerm": s.last_term, "LastIndex": s.last_index, "Healthy": s.healthy,
        "StableSince": stable_since(s), "ReadReplica": s.role == ServerRole::ReadReplica, "Status": status,
        "Meta": s.meta, "NodeType": s.role.as_str(),
    });
    if !s.zone.is_empty() {
        out["RedundancyZone"] = json!(s.zone);
    }
    out
}

fn zone_state(zone: &ZoneReport) -> (String, Value) {
    let body = json!({
        "Servers": zone.servers, "Voters": zone.voters, "FailureTolerance": zone.failure_tolerance,
    });
    (zone.name.to_string(), body)
}

fn last_contact(s: &ServerReport) -> String {
    api::duration::format(s.last_contact)
}

fn stable_since(s: &ServerReport) -> String {
    api::time::rfc3339(i64::try_from(s.stable_since_ms).unwrap_or(i64::MAX))
}

pub(crate) fn show_autopilot(read: &Read, response: &QueryResponse) -> Reply {
    let QueryResult::Autopilot(config, index) = &response.result else { return read.unfit(response) };
    let mut out = Vec::new();
    api::encode::autopilot_config(&mut out, config, *index);
    Reply::json(out)
}
