//! Converts config entries, and turns pre-1.9 Consul intentions into config entries.

use crate::{
    Result,
    convert::Output,
    records::with,
    value::{self, Value},
};
use catalog::snapshot::Row;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKind, IntentionSource, ServiceIntentions},
    names::{ANY, DEFAULT, fold},
    record::RaftIndex,
};

/// Decodes a config entry record into its kind and entry.
/// The record is a byte string with two nested values: the kind, and a request that holds the entry.
pub(crate) fn unwrap(record: &Value) -> Result<(Str, Value)> {
    let mut raw = record.as_bytes("it")?;
    let kind = Str::new(String::from_utf8_lossy(value::read(&mut raw)?.0.as_bytes("its kind")?));
    match value::read(&mut raw)?.0.take("Entry") {
        // `proxy-defaults` has a second layer of encoding.
        Value::Raw(inner) => Ok((kind, value::read(&mut inner.as_slice())?.0)),
        entry => Ok((kind, entry)),
    }
}

pub(crate) fn entry(record: &Value, out: &mut Output<'_>) -> Result<()> {
    let (kind, mut entry) = unwrap(record)?;
    let index = out.index_of(&entry)?;
    // Drop derived entries and fields, which Praetor recomputes.
    match EntryKind::parse(&kind) {
        Some(EntryKind::BoundApiGateway) => return Ok(()),
        Some(EntryKind::ProxyDefaults) => drop(entry.take("Protocol")),
        Some(EntryKind::ApiGateway | EntryKind::HttpRoute | EntryKind::TcpRoute) => {
            drop(entry.take("Status"));
        }
        _ => {}
    }
    let mut json = with(entry.json(), "Kind", json!(kind));
    if !entry.is_enterprise() && remove_ignored_tenancy(&mut json) {
        let reason = "a destination's Namespace or Partition, which Consul ignores, would take effect; the rest is restored";
        out.losses.add(
            "Config entry field",
            &Tenancy::default(),
            &format!("{kind}/{}", entry.text("Name")?),
            reason,
        );
    }
    add(&json, &entry.tenancy()?, index, out)
}

/// Removes non-default namespaces and partitions from routes and splits, which Consul CE stores but ignores. Returns whether any was
/// found.
fn remove_ignored_tenancy(entry: &mut Json) -> bool {
    let mut found = false;
    for (list, destination) in [("Routes", "/Destination"), ("Splits", "")] {
        let items = entry.get_mut(list).and_then(Json::as_array_mut).into_iter().flatten();
        for fields in items.filter_map(|item| item.pointer_mut(destination)?.as_object_mut()) {
            for key in ["Namespace", "Partition"] {
                if fields
                    .get(key)
                    .and_then(Json::as_str)
                    .is_some_and(|name| !name.is_empty() && name != DEFAULT)
                {
                    found |= fields.remove(key).is_some();
                }
            }
        }
    }
    found
}

fn text(json: &Json, key: &str) -> Str {
    Str::new(json[key].as_str().unwrap_or_default())
}

fn add(json: &Json, tenancy: &Tenancy, index: RaftIndex, out: &mut Output<'_>) -> Result<()> {
    let read = api::entry::decode(json).map_err(|e| e.to_string()).and_then(|mut entry| {
        if tenancy.namespace() == ANY && entry.kind() != EntryKind::ServiceIntentions {
            return Err("only intentions can have a wildcard namespace".to_owned());
        }
        entries::prepare_stored(&mut entry).map_err(|e| e.to_string())?;
        Ok(entry)
    });
    let mut reason = match read {
        Ok(entry) => return out.add(Row::Entry(ConfigEntry { index, ..entry })),
        Err(reason) => reason,
    };
    let (kind, name) = (text(json, "Kind"), text(json, "Name"));
    if kind == EntryKind::ServiceIntentions.as_str() && (tenancy.namespace() != ANY || name == ANY) {
        reason.insert_str(0, "replaced by intentions that deny every source: ");
        let mut entry = ConfigEntry {
            tenancy: tenancy.clone(),
            index,
            ..ConfigEntry::new(EntryKind::ServiceIntentions, &name)
        };
        entry.body = EntryBody::ServiceIntentions(Box::new(deny_all(json)));
        // Call `prepare_stored` to compute each source's precedence. Ignore its validation errors, because an entry that only denies is
        // safe to store.
        let _refused = entries::prepare_stored(&mut entry);
        out.add(Row::Entry(entry))?;
    }
    out.losses.add("Config entry", tenancy, &format!("{kind}/{name}"), reason);
    Ok(())
}

/// Builds a deny-all replacement for intentions that cannot be converted. If they were dropped, a wildcard intention or the default policy
/// could allow calls that they denied.
fn deny_all(entry: &Json) -> ServiceIntentions {
    let everyone = json!({ "Name": ANY });
    let mut sources = BTreeMap::new();
    for source in entry["Sources"].as_array().into_iter().flatten().chain([&everyone]) {
        let key = ["Name", "Namespace", "Partition", "Peer", "SamenessGroup"].map(|key| text(source, key));
        let [name, namespace, partition, peer, sameness_group] = key.clone();
        let denied = IntentionSource {
            name,
            namespace,
            partition,
            peer,
            sameness_group,
            action: "deny".into(),
            ..Default::default()
        };
        sources.insert(key, denied);
    }
    ServiceIntentions { sources: sources.into_values().collect(), jwt: None, ..Default::default() }
}

/// Legacy intentions, grouped by destination as config entry sources.
#[derive(Default)]
pub(crate) struct LegacyIntentions {
    /// Whether Consul has migrated the legacy intentions to config entries, and therefore ignores them.
    pub(crate) migrated: bool,
    destinations: BTreeMap<(Tenancy, Str), (Str, RaftIndex, Vec<Json>)>,
}

impl LegacyIntentions {
    pub(crate) fn add(&mut self, record: &Value, out: &mut Output<'_>) -> Result<()> {
        let (name, index, json) = (record.text("DestinationName")?, out.index_of(record)?, record.json());
        let (namespace, tenancy) =
            (record.text("SourceNS")?, Tenancy::new("", &record.text("DestinationNS")?));
        let inherited = namespace == DEFAULT && tenancy.is_default();
        let (_, of_entry, sources) =
            self.destinations.entry((tenancy, fold(&name))).or_insert((name, index, Vec::new()));
        *of_entry = RaftIndex {
            create: of_entry.create.min(index.create),
            modify: of_entry.modify.max(index.modify),
        };
        sources.push(json!({
            "Name": record.text("SourceName")?,
            "Namespace": if inherited { "" } else { namespace.as_str() },
            "Action": record.text("Action")?,
            "Description": record.text("Description")?,
            "LegacyID": record.text("ID")?,
            "LegacyMeta": json["Meta"],
            "LegacyCreateTime": json["CreatedAt"],
            "LegacyUpdateTime": json["UpdatedAt"],
        }));
        Ok(())
    }

    pub(crate) fn finish(self, out: &mut Output<'_>) -> Result<()> {
        for ((tenancy, _), (name, index, sources)) in self.destinations.into_iter().filter(|_| !self.migrated)
        {
            let kind = EntryKind::ServiceIntentions.as_str();
            let json =
                json!({ "Kind": kind, "Name": name, "Namespace": tenancy.namespace(), "Sources": sources });
            add(&json, &tenancy, index, out)?;
        }
        Ok(())
    }
}
