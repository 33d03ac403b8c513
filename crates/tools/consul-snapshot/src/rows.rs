//! Converts self-contained records: keys, sessions, virtual IPs, coordinates, prepared queries and the autopilot configuration.

use crate::{Result, convert::Output, damaged, value::Value};
use catalog::{Scope, snapshot::Row};
use std::net::Ipv4Addr;
use types::{
    PeerName, Str, Tenancy,
    command::Command,
    coordinate::{Coordinate, CoordinateRow},
    names::fold,
    record::{KvEntry, Session, SessionBehavior, SessionServiceCheck},
};

pub(crate) fn key(mut record: Value, out: &mut Output<'_>) -> Result<()> {
    let (tenancy, index) = (record.tenancy()?, out.index_of(&record)?);
    let raw = record.bytes("Key")?;
    let Ok(key) = str::from_utf8(raw).map(Str::new) else {
        out.losses.add("Key", &tenancy, &raw.escape_ascii().to_string(), "its name is not UTF-8");
        return Ok(());
    };
    let value = match record.take("Value") {
        Value::Raw(bytes) => bytes,
        other => other.as_bytes("Value")?.to_vec(),
    };
    out.add(Row::Kv(KvEntry {
        key,
        flags: record.int("Flags")?,
        value: value.into(),
        // Session IDs are case-insensitive in Consul.
        session: Some(fold(&record.text("Session")?)).filter(|id| !id.is_empty()),
        lock_index: record.int("LockIndex")?,
        tenancy,
        index,
    }))
}

pub(crate) fn session(record: &Value, out: &mut Output<'_>) -> Result<()> {
    let ttl = record.text("TTL")?;
    let ttl_ns = if ttl.is_empty() { 0 } else { api::duration::parse_ns(&ttl).map_err(damaged)? };
    let mut node_checks = record.texts("NodeChecks")?;
    let listed: std::collections::BTreeSet<Str> = node_checks.iter().cloned().collect();
    node_checks.extend(record.texts("Checks")?.into_iter().filter(|id| !listed.contains(id)));
    let check = |c: &Value| Ok(SessionServiceCheck { id: c.text("ID")?, namespace: c.text("Namespace")? });
    let service_checks = record.list("ServiceChecks")?.iter().map(check).collect::<Result<_>>()?;
    let session = Session {
        id: fold(&record.text("ID")?),
        name: record.text("Name")?,
        node: record.text("Node")?.into(),
        lock_delay_ns: record.int::<i64>("LockDelay")?.try_into().unwrap_or(0),
        behavior: SessionBehavior::parse(&record.text("Behavior")?)
            .ok_or_else(|| damaged("Behavior is unknown"))?,
        ttl,
        ttl_ns: ttl_ns.try_into().unwrap_or(0),
        node_checks,
        service_checks: (!record.get("ServiceChecks").is_nil()).then_some(service_checks),
        tenancy: record.tenancy()?,
        index: out.index_of(record)?,
        ..Default::default()
    };
    out.add(Row::Session(session))
}

/// Returns a virtual IP's offset from 240.0.0.0.
pub(crate) fn ip_offset(record: &Value) -> Result<u32> {
    let offset = record.bytes("IP")?.last_chunk().ok_or_else(|| damaged("IP is not an address"))?;
    Ok(u32::from_be_bytes(*offset))
}

pub(crate) fn virtual_ip(record: &Value, out: &mut Output<'_>) -> Result<()> {
    let peered = record.get("Service");
    // Before Consul 1.13, the service name is not wrapped in a struct with the peer.
    let name = Some(peered.get("ServiceName")).filter(|name| !name.is_nil()).unwrap_or(peered);
    let (scope, service) =
        (Scope::new(&name.tenancy()?, &PeerName::new(&peered.text("Peer")?)), name.text("Name")?);
    let mut manual = Vec::new();
    for text in record.texts("ManualIPs")? {
        match text.parse::<Ipv4Addr>() {
            Ok(address) => manual.push(address),
            Err(_) => out.losses.add(
                "Manual virtual IP",
                &scope.tenancy,
                &format!("{service} {text}"),
                "it is not IPv4",
            ),
        }
    }
    manual.sort_unstable();
    let index = out.index_of(record)?.modify;
    out.add(Row::VirtualIp { scope, service, offset: ip_offset(record)?, manual, index })
}

pub(crate) fn coordinates(batch: &Value, out: &mut Output<'_>) -> Result<()> {
    let Value::List(records) = batch else { return Err(damaged("it is not a list")) };
    for record in records {
        // Skip invalid coordinates without reporting a loss, because nodes recompute them.
        let Some(coordinate) = coordinate(record.get("Coord")).filter(Coordinate::is_valid) else { continue };
        let (node, segment) = (record.text("Node")?.into(), record.text("Segment")?);
        out.add(Row::Coordinate(CoordinateRow { node, segment, coordinate, tenancy: record.tenancy()? }))?;
    }
    Ok(())
}

fn coordinate(record: &Value) -> Option<Coordinate> {
    let number = |value: &Value| if let Value::Float(n) = value { Some(*n) } else { None };
    let vec: Vec<f64> = record.list("Vec").ok()?.iter().map(number).collect::<Option<_>>()?;
    Some(Coordinate {
        vec: vec.try_into().ok()?,
        error: number(record.get("Error"))?,
        adjustment: number(record.get("Adjustment"))?,
        height: number(record.get("Height"))?,
    })
}

pub(crate) fn prepared_query(record: &Value, out: &mut Output<'_>) -> Result<()> {
    let index = out.index_of(record)?;
    let prepared =
        api::request::prepared_query(&record.body()).map_err(|e| Str::from(e.to_string())).and_then(|body| {
            let mut query = Box::new(body.query);
            query.check(body.bad_ttl.as_deref())?;
            (query.session, query.index) = (fold(&query.session), index);
            catalog::prepare(Command::PreparedQuerySet { query, create: true })
        });
    let re2_only = matches!(prepared, Ok(Command::PreparedQueryRe2Set { .. }));
    match prepared {
        Ok(Command::PreparedQuerySet { query, .. } | Command::PreparedQueryRe2Set { query, .. }) => {
            out.add(Row::PreparedQuery { query: *query, re2_only })
        }
        other => {
            let name = format!("{} {}", record.text("ID")?, record.text("Name")?);
            out.losses.add("Prepared query", &Tenancy::default(), &name, other.err().unwrap_or_default());
            Ok(())
        }
    }
}

pub(crate) fn autopilot(record: &Value, out: &mut Output<'_>) -> Result<()> {
    let index = out.index_of(record)?;
    match api::request::autopilot_config(&record.body()) {
        Ok(config) => out.add(Row::Autopilot(config, index))?,
        Err(error) => out.losses.add("Configuration", &Tenancy::default(), "autopilot", error),
    }
    Ok(())
}
