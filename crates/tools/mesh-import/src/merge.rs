//! Merges imported entries with a cluster's stored entries.
//!
//! Fields that the import does not set are kept, and lists of named items are merged by name. In intentions, a caller that the import names
//! gets no more access than either entry grants. A caller named only in the stored entry keeps its rule.

use crate::{Import, Level, Note, output::tree, validate::State};
use entries::lint::label;
use serde_json::Value as Json;
use service_config::Entries;
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKind, IntentionSource, ServiceIntentions},
    names::{ANY, fold},
};

/// Map fields that are merged member by member.
const MERGED_MAPS: [&str; 3] = ["Config", "Subsets", "UpstreamConfig"];
/// Lists whose items are merged by name or port.
const NAMED_LISTS: [&str; 4] = ["Listeners", "Overrides", "Ports", "Services"];

/// The writes that apply an import.
pub struct Plan {
    /// The entries that change, in write order. `index.modify` is the stored entry's `ModifyIndex`, or 0 for a new entry.
    pub writes: Vec<ConfigEntry>,
    /// Notes on where the merged result differs from the import.
    pub notes: Vec<Note>,
}

/// Plans the writes for a partition that holds `stored`. With `overwrite`, imported entries replace stored ones instead of being
/// merged.
///
/// # Errors
/// One message for each entry that cannot be merged or that a server would reject.
pub fn plan(import: &Import, stored: Vec<ConfigEntry>, overwrite: bool) -> Result<Plan, Vec<String>> {
    let partition = Str::new(stored.first().map_or("", |entry| entry.tenancy.partition()));
    let before =
        State(stored.into_iter().map(|entry| ((entry.tenancy.clone(), entry.key()), entry)).collect());
    let mut after = State(before.0.clone());
    let (mut plan, mut errors) = (Plan { writes: Vec::new(), notes: Vec::new() }, Vec::new());
    let mut untouched: BTreeMap<_, _> = before.0.iter().collect();
    let mut permissive = BTreeSet::new();
    for imported in &import.entries {
        let tenancy = Tenancy::new(&partition, imported.entry.tenancy.namespace());
        let entry = ConfigEntry { tenancy, ..imported.entry.clone() };
        let key = (entry.tenancy.clone(), entry.key());
        untouched.remove(&key);
        permissive.extend(is_permissive(&entry).then(|| key.clone()));
        let merged = match overwrite {
            true => Ok(ConfigEntry {
                index: before.0.get(&key).map(|old| old.index).unwrap_or_default(),
                ..entry.clone()
            }),
            false => merge_entry(&entry, &before, &mut plan.notes),
        };
        match merged.and_then(|merged| after.write(&merged).map(|()| merged)) {
            Ok(_) if before.0.get(&key).is_some_and(|old| old.body == after.0[&key].body) => {}
            Ok(merged) => plan.writes.push(merged),
            Err(reason) => errors.push(format!("{}: {reason}", label(&entry))),
        }
    }
    let imported = |entry: &ConfigEntry, kind, name: &str| {
        let key = (entry.tenancy.clone(), types::entry::EntryKey::new(kind, name));
        after.0.contains_key(&key) && !untouched.contains_key(&key)
    };
    for entry in untouched.values() {
        let text = match &entry.body {
            EntryBody::ServiceSplitter(_) if imported(entry, EntryKind::ServiceRouter, &entry.name) => {
                "this stored entry stays, and splits the imported routes that name no subset"
            }
            EntryBody::ServiceIntentions(body)
                if imported(entry, EntryKind::ServiceIntentions, ANY)
                    && body.sources.iter().any(|s| s.action != "deny") =>
            {
                "this stored entry stays, and takes precedence over the imported intentions for *"
            }
            _ => continue,
        };
        plan.notes.push(differs(entry, String::new(), text));
    }
    for (key, entry) in after.0.iter().filter(|(_, entry)| is_permissive(entry)) {
        if !permissive.contains(key) {
            plan.notes.push(Note {
                level: Level::Todo,
                ..differs(entry, String::new(), "its stored permissive mTLS mode stays")
            });
        }
    }
    if errors.is_empty() { Ok(plan) } else { Err(errors) }
}

fn is_permissive(entry: &ConfigEntry) -> bool {
    let EntryBody::ServiceDefaults(body) = &entry.body else {
        return matches!(&entry.body, EntryBody::ProxyDefaults(body) if body.mutual_tls_mode == "permissive");
    };
    body.ports
        .iter()
        .map(|port| &port.mutual_tls_mode)
        .chain([&body.mutual_tls_mode])
        .any(|mode| mode == "permissive")
}

fn differs(entry: &ConfigEntry, field: String, text: &str) -> Note {
    Note { object: label(entry), field, ..Note::general(Level::Differs, text) }
}

fn merge_entry(entry: &ConfigEntry, stored: &State, notes: &mut Vec<Note>) -> Result<ConfigEntry, String> {
    let old = stored.entry(&entry.tenancy, entry.kind(), &entry.name);
    let mut merged = old.unwrap_or(entry).clone();
    merged.meta.remove(api::entry::older_clients::FIELDS_KEY);
    merged.body = match (&entry.body, old) {
        (EntryBody::ServiceIntentions(new), _) => {
            EntryBody::ServiceIntentions(Box::new(intentions(entry, new, stored, notes)?))
        }
        (body, None)
        | (
            body @ (EntryBody::ServiceRouter(_)
            | EntryBody::ServiceSplitter(_)
            | EntryBody::HttpRoute(_)
            | EntryBody::TcpRoute(_)
            | EntryBody::InlineCertificate(_)
            | EntryBody::FileSystemCertificate(_)),
            _,
        ) => body.clone(),
        (EntryBody::JwtProvider(_), Some(old)) => {
            let mut new = entry.clone();
            if entries::prepare(&mut new).is_err() || new.body != old.body {
                return Err(
                    "stored intentions may trust a different provider of this name; -overwrite replaces it"
                        .into(),
                );
            }
            new.body
        }
        (body, Some(old)) => {
            let json = |body| tree::Tree::Record(tree::fields(body)).to_json(str::to_owned);
            let mut fields = json(&old.body);
            overlay(&mut fields, json(body));
            fields["Kind"] = entry.kind().as_str().into();
            api::entry::decode(&fields).map_err(|e| e.to_string())?.body
        }
    };
    Ok(merged)
}

fn overlay(old: &mut Json, new: Json) {
    let Json::Object(new) = new else { return };
    let identity = |item: &Json| {
        let name = ["Name", "Namespace", "Partition", "Peer"]
            .map(|key| fold(item[key].as_str().unwrap_or_default()));
        (name, item["Port"].as_u64().filter(|_| item["Name"].is_null()))
    };
    for (key, value) in new {
        match (&mut old[&key], value) {
            (members @ Json::Object(_), value) if MERGED_MAPS.contains(&key.as_str()) => {
                overlay(members, value);
            }
            (Json::Array(items), Json::Array(new)) if NAMED_LISTS.contains(&key.as_str()) => {
                let positions: BTreeMap<_, _> = items.iter().map(identity).zip(0..).collect();
                for item in new {
                    match positions.get(&identity(&item)) {
                        Some(&position) => overlay(&mut items[position as usize], item),
                        None => items.push(item),
                    }
                }
            }
            (slot, value) => *slot = value,
        }
    }
}

/// The key of an intention source: `(peer, sameness group, tenancy, name)`.
type Caller = (Str, Str, Tenancy, Str);

fn by_caller<'a>(sources: &'a [IntentionSource], owner: &Tenancy) -> BTreeMap<Caller, &'a IntentionSource> {
    let caller =
        |s: &IntentionSource| (fold(&s.peer), fold(&s.sameness_group), s.owner(owner), fold(&s.name));
    sources.iter().map(|source| (caller(source), source)).collect()
}

/// Returns the intention source that applies to a caller: an exact match, or else a wildcard. A source that names a sameness group also
/// applies to local callers.
fn matching_source<'a>(
    sources: &BTreeMap<Caller, &'a IntentionSource>,
    caller: &Caller,
) -> Option<&'a IntentionSource> {
    let (peer, group, owner, name) = caller;
    let levels =
        [(owner.clone(), name.clone()), (owner.clone(), ANY.into()), (owner.named("", ANY), ANY.into())];
    levels.into_iter().find_map(|(owner, name)| {
        let get =
            |group: &Str| sources.get(&(peer.clone(), group.clone(), owner.clone(), name.clone())).copied();
        // Scan the sources that have a sameness group and no peer. They sort directly after the sources that have neither.
        let grouped = sources.range(("".into(), "\0".into(), Tenancy::default(), "".into())..);
        let mut grouped = grouped.take_while(|(key, _)| peer.is_empty() && key.0.is_empty());
        get(group)
            .or_else(|| get(&"".into()))
            .or_else(|| grouped.find(|(key, _)| key.2 == owner && key.3 == name).map(|(_, s)| *s))
    })
}

fn intentions(
    entry: &ConfigEntry,
    new: &ServiceIntentions,
    stored: &State,
    notes: &mut Vec<Note>,
) -> Result<ServiceIntentions, String> {
    let none = ServiceIntentions::default();
    let body = |name: &str| match stored.entry(&entry.tenancy, entry.kind(), name).map(|entry| &entry.body) {
        Some(EntryBody::ServiceIntentions(body)) => &**body,
        _ => &none,
    };
    let (old, owner) = (body(&entry.name), &entry.tenancy);
    if old.jwt.is_some() && new.jwt.is_some() && old.jwt != new.jwt {
        return Err("the stored entry requires a different JWT; -overwrite replaces it".to_owned());
    }
    let (old_sources, new_sources) = (by_caller(&old.sources, owner), by_caller(&new.sources, owner));
    // Preserve the effect of stored intentions from a named source to the destination `*`. Skip a stored `*` to `*` intention: it is only a
    // default, which the import overrides.
    let mut general = by_caller(&body(ANY).sources, owner);
    general.retain(|caller, _| caller.3 != ANY);
    let mut callers = new_sources.clone();
    callers.extend(old_sources.clone());
    for (caller, source) in &general {
        if source.action == "deny"
            && matching_source(&new_sources, caller).is_some_and(|s| s.action != "deny")
            && matching_source(&old_sources, caller).is_none()
        {
            callers.entry(caller.clone()).or_insert(source);
        }
    }
    let mut sources = Vec::new();
    for (caller, source) in callers {
        let old = matching_source(&old_sources, &caller).or_else(|| matching_source(&general, &caller));
        let field = || format!("Sources[{}/{}]", caller.2.namespace(), source.name);
        let rule = match (old, matching_source(&new_sources, &caller)) {
            (Some(old), Some(new)) if old.action == new.action && old.permissions == new.permissions => old,
            (Some(old), Some(new))
                if old_sources.contains_key(&caller) && !new_sources.contains_key(&caller) =>
            {
                if old.action != "deny" && new.action != "allow" {
                    let text = "this stored caller stays allowed, although the import would restrict it; -overwrite removes it";
                    notes.push(differs(entry, field(), text));
                }
                old
            }
            (Some(old), Some(new)) if old.action == "deny" || new.action == "allow" => {
                notes.push(differs(
                    entry,
                    field(),
                    "a stored intention allows less than the imported one, and stays unless you pass -overwrite",
                ));
                old
            }
            (Some(old), Some(new)) if new.action == "deny" || old.action == "allow" => {
                notes.push(differs(
                    entry,
                    field(),
                    "the import allows less than the stored intention did, and replaces it",
                ));
                new
            }
            (Some(_), Some(_)) => {
                return Err(format!(
                    "{}: the stored and the imported permissions differ; -overwrite replaces the stored entry",
                    field()
                ));
            }
            (Some(old), None) if old.action != "deny" => {
                notes.push(Note {
                    level: Level::Todo,
                    ..differs(entry, field(), "this stored caller is not in the import, and stays allowed unless you pass -overwrite")
                });
                old
            }
            (old, new) => old.or(new).unwrap_or(source),
        };
        sources.push(IntentionSource {
            action: rule.action.clone(),
            permissions: rule.permissions.clone(),
            ..source.clone()
        });
    }
    let mut dry_run = by_caller(&old.dry_run_sources, owner);
    dry_run.extend(by_caller(&new.dry_run_sources, owner));
    let dry_run_sources = dry_run.into_values().cloned().collect();
    Ok(ServiceIntentions {
        sources,
        jwt: old.jwt.clone().or(new.jwt.clone()),
        dry_run: false,
        dry_run_sources,
        ..Default::default()
    })
}
