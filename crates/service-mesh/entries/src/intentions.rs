//! Individual intentions. Each source in a service-intentions entry is one intention, with the entry's service as its destination.
//!
//! An intention created through the legacy API has its own ID, timestamps and metadata. A write through any other API drops them. Editing
//! by ID works only while every intention of the destination is a legacy intention.

pub(crate) mod admission;
pub mod conditions;
pub mod jwks;

use crate::{Refusal, decide::matches_source, finish};
use service_config::permissions::{has_conditions, jwts, needs_http, with_dry_run};
use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKind, IntentionJwt, IntentionSource, ServiceIntentions},
    record::Map,
    validate::error_list,
};

/// One intention.
#[derive(Clone, Copy, Debug)]
pub struct Intention<'a> {
    /// The destination's service-intentions entry.
    pub entry: &'a ConfigEntry,
    /// The source, with its action or permissions.
    pub source: &'a IntentionSource,
}

fn body(entry: &ConfigEntry) -> Option<&ServiceIntentions> {
    match &entry.body {
        EntryBody::ServiceIntentions(body) => Some(body),
        _ => None,
    }
}

/// Returns the entries as they would be if their dry-run sources were enforced. Returns `None` if there are no dry-run sources.
pub fn dry_run(entries: &[Arc<ConfigEntry>]) -> Option<Vec<Arc<ConfigEntry>>> {
    let enforced = |entry: &Arc<ConfigEntry>| {
        let mut out = ConfigEntry::clone(entry);
        if let EntryBody::ServiceIntentions(body) = &mut out.body {
            body.sources = with_dry_run(body, &entry.tenancy);
        }
        Arc::new(out)
    };
    let any = entries.iter().filter_map(|entry| body(entry)).any(|b| !b.dry_run_sources.is_empty());
    any.then(|| entries.iter().map(enforced).collect())
}

/// The JWT requirements that these entries enforce.
pub fn required_jwts(entries: &[Arc<ConfigEntry>]) -> impl Iterator<Item = &IntentionJwt> {
    let enforced = entries.iter().filter_map(|entry| body(entry)).filter(|b| !b.sources.is_empty());
    enforced.flat_map(|b| b.jwt.iter().chain(jwts(&b.sources)))
}

/// Returns all intentions in `entries`, highest precedence first.
pub fn all(entries: &[Arc<ConfigEntry>]) -> Vec<Intention<'_>> {
    let of = |entry| body(entry).into_iter().flat_map(move |b| b.sources.iter().map(move |s| (entry, s)));
    let mut out: Vec<_> =
        entries.iter().flat_map(|e| of(&**e)).map(|(entry, source)| Intention { entry, source }).collect();
    out.sort_by_cached_key(|i| {
        let (from, to) = (i.source.owner(&i.entry.tenancy), i.entry.tenancy.clone());
        (
            Reverse(i.source.precedence),
            i.source.sameness_group.clone(),
            i.source.peer.clone(),
            from,
            i.source.name.clone(),
            to,
            i.entry.name.clone(),
        )
    });
    out
}

impl<'a> Intention<'a> {
    /// Returns the entry-level JWT requirement, if any.
    pub fn jwt(&self) -> Option<&'a IntentionJwt> {
        body(self.entry)?.jwt.as_ref().filter(|jwt| !jwt.providers.is_empty())
    }
    /// Whether the intention can only be evaluated for an HTTP request.
    pub fn needs_http(&self) -> bool {
        self.depends_on_request() && (self.jwt().is_some() || self.source.permissions.iter().any(needs_http))
    }
    /// Whether the decision needs more than the caller's identity: the intention has permissions or requires a JWT.
    pub fn depends_on_request(&self) -> bool {
        !self.source.permissions.is_empty() || (self.source.action == "allow" && self.jwt().is_some())
    }
    /// Whether the intention allows every connection from its source.
    pub fn allows_connection(&self) -> bool {
        self.source.action == "allow" && !self.depends_on_request()
    }
    /// Whether the intention's source matches this service.
    pub fn is_from(&self, owner: &Tenancy, name: &str) -> bool {
        matches_source(self.source, &self.entry.tenancy, "", (owner, name))
    }
    /// Whether the intention's destination matches this service.
    pub fn is_to(&self, owner: &Tenancy, name: &str) -> bool {
        let own = &self.entry.name;
        self.entry.tenancy.covers(owner) && (own == "*" || own.eq_ignore_ascii_case(name))
    }
}

/// The change to make to a destination's entry.
#[derive(Clone, PartialEq, Debug)]
pub enum Change {
    /// No change is needed.
    None,
    /// Write this entry.
    Set(Box<ConfigEntry>),
    /// Delete the entry.
    Delete,
}

/// The source and destination that identify an intention.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pair {
    /// Tenancy of the destination.
    pub tenancy: Tenancy,
    /// Tenancy of the source.
    pub from: Tenancy,
    /// Peer of the source; empty for a local source.
    pub peer: Str,
    /// Sameness group of the source, empty for none.
    pub sameness_group: Str,
    /// Name of the source.
    pub source: Str,
    /// Name of the destination.
    pub destination: Str,
}

impl Pair {
    fn matches_identity(&self, source: &IntentionSource) -> bool {
        source.peer.eq_ignore_ascii_case(&self.peer)
            && source.sameness_group.eq_ignore_ascii_case(&self.sameness_group)
            && source.owner(&self.tenancy) == self.from
            && source.name.eq_ignore_ascii_case(&self.source)
    }

    /// Returns a copy of `requested` whose name, namespace, partition, peer and sameness group are those of this pair's source.
    fn to_source(&self, requested: &IntentionSource) -> IntentionSource {
        let own = |part: &str, of_destination: &str| match part == of_destination && part != "*" {
            true => Str::default(),
            false => Str::new(part),
        };
        let (from, to) = (&self.from, &self.tenancy);
        IntentionSource {
            name: self.source.clone(),
            peer: self.peer.clone(),
            sameness_group: self.sameness_group.clone(),
            namespace: own(from.namespace(), to.namespace()),
            partition: own(from.partition(), to.partition()),
            ..requested.clone()
        }
    }

    /// Finds this pair's intention in the destination's entry.
    pub fn find<'a>(&self, entry: &'a ConfigEntry) -> Option<Intention<'a>> {
        let source = body(entry)?.sources.iter().find(|s| self.matches_identity(s))?;
        Some(Intention { entry, source })
    }

    fn entry(&self, stored: Option<&ConfigEntry>) -> ConfigEntry {
        stored.cloned().unwrap_or_else(|| ConfigEntry {
            tenancy: self.tenancy.clone(),
            ..ConfigEntry::new(EntryKind::ServiceIntentions, &self.destination)
        })
    }
}

/// Applies `edit` to an entry's sources. An entry with no remaining sources is deleted.
fn edited(mut entry: ConfigEntry, edit: impl FnOnce(&mut Vec<IntentionSource>)) -> Result<Change, Refusal> {
    let EntryBody::ServiceIntentions(body) = &mut entry.body else { return Ok(Change::None) };
    let key = |s: &IntentionSource| {
        [&s.sameness_group, &s.peer, &s.partition, &s.namespace, &s.name].map(Str::clone)
    };
    let before: BTreeMap<_, _> = body.sources.iter().map(|s| (key(s), s.clone())).collect();
    edit(&mut body.sources);
    if body.sources.is_empty() && body.dry_run_sources.is_empty() {
        return Ok(Change::Delete);
    }
    // Clear the entry's `DryRun` flag, because an intention written through the single-intention API is always enforced. The entry's
    // existing dry-run sources stay in dry-run mode.
    body.dry_run &= body.sources.is_empty();
    finish(&mut entry)?;
    // Validate only changed sources, so that an invalid stored regex cannot block a new deny intention.
    let new = self::body(&entry).into_iter().flat_map(|b| b.sources.iter().enumerate());
    let mut budget = crate::rules::patterns::entry_budget();
    for (i, source) in new.filter(|(_, source)| before.get(&key(source)) != Some(*source)) {
        admission::check_source(&mut budget, &format!("Sources[{i}]"), source)?;
    }
    Ok(Change::Set(Box::new(entry)))
}

/// Creates or replaces the intention for `pair`.
///
/// # Errors
/// The intention or its metadata is invalid.
pub fn upsert(
    stored: Option<&ConfigEntry>,
    pair: &Pair,
    wanted: &IntentionSource,
    meta: &Map,
) -> Result<Change, Refusal> {
    match stored {
        None if !meta.is_empty() => return Err("Meta must not be specified".into()),
        Some(stored) if !meta.is_empty() && *meta != stored.meta => {
            return Err("Meta must not be specified, or should be unchanged during an update.".into());
        }
        _ => {}
    }
    // Reject a write that drops Praetor-only permission conditions. Consul's clients drop them silently, which could widen access.
    let old = stored.and_then(|entry| pair.find(entry));
    if old.is_some_and(|old| is_extended(old.source))
        && !wanted.permissions.is_empty()
        && !is_extended(wanted)
    {
        return Err("the stored Permissions have conditions that this request lacks. Use config entries to remove them".into());
    }
    edited(pair.entry(stored), |sources| {
        let wanted = pair.to_source(wanted);
        let position = sources.iter().position(|s| pair.matches_identity(s)).unwrap_or(sources.len());
        // A stored entry may contain the same source under several spellings.
        sources.retain(|s| !pair.matches_identity(s));
        sources.insert(position, wanted);
    })
}

/// Whether a source has permissions that Consul's clients cannot represent.
fn is_extended(source: &IntentionSource) -> bool {
    let providers = jwts(std::slice::from_ref(source)).flat_map(|jwt| &jwt.providers);
    source.permissions.iter().any(has_conditions)
        || providers.flat_map(|p| &p.verify_claims).any(|claim| !claim.contains.is_empty())
}

/// Checks that a write of a single intention does not change the entry-level JWT requirement.
///
/// # Errors
/// `sent` differs from the stored requirement, so it would not be enforced.
pub fn check_jwt_unchanged(stored: Option<&ConfigEntry>, sent: Option<&IntentionJwt>) -> Result<(), Refusal> {
    match sent.is_none() || sent == stored.and_then(body).and_then(|b| b.jwt.as_ref()) {
        true => Ok(()),
        false => Err("JWT cannot be changed on this endpoint. Use config entries instead".into()),
    }
}

/// Removes the intention for `pair`, if it exists.
///
/// # Errors
/// The remaining entry is invalid.
pub fn remove(stored: Option<&ConfigEntry>, pair: &Pair) -> Result<Change, Refusal> {
    match stored.filter(|entry| pair.find(entry).is_some()) {
        Some(stored) => edited(stored.clone(), |sources| sources.retain(|s| !pair.matches_identity(s))),
        None => Ok(Change::None),
    }
}

/// An intention written through the legacy, ID-based API.
#[derive(Clone, Debug)]
pub struct Legacy<'a> {
    /// The intention ID.
    pub id: &'a str,
    /// The requested intention, with its metadata in `legacy_meta`.
    pub wanted: &'a IntentionSource,
    /// The current time in RFC 3339 format.
    pub now: &'a str,
}

impl Legacy<'_> {
    fn check(&self, pair: &Pair) -> Result<(), Refusal> {
        let mut errors = Vec::new();
        if pair.source.is_empty() {
            errors.push("SourceName must be set");
        }
        if pair.destination.is_empty() {
            errors.push("DestinationName must be set");
        }
        if !self.wanted.permissions.is_empty() {
            errors.push("Permissions must not be set when using the legacy APIs");
        }
        if errors.is_empty() { Ok(()) } else { Err(Refusal::from(error_list(errors.iter()))) }
    }

    fn source(&self, pair: &Pair, created: &str) -> IntentionSource {
        IntentionSource {
            legacy_id: Str::new(self.id),
            legacy_create_time: Str::new(created),
            legacy_update_time: Str::new(self.now),
            ..pair.to_source(self.wanted)
        }
    }

    /// Creates the intention.
    ///
    /// # Errors
    /// An intention for `pair` already exists, or the destination has non-legacy intentions.
    pub fn create(&self, stored: Option<&ConfigEntry>, pair: &Pair) -> Result<Change, Refusal> {
        self.check(pair)?;
        if let Some(entry) = stored
            && body(entry).is_some_and(|b| b.sources.iter().any(|s| s.legacy_id.is_empty()))
        {
            return Err(Refusal::from(format!(
                "cannot use legacy intention API to edit intentions with a destination of {:?} after editing them via a service-intentions config entry",
                entry.name.as_str()
            )));
        }
        edited(pair.entry(stored), |sources| sources.push(self.source(pair, self.now)))
    }

    /// Updates the intention with this ID in `stored`.
    ///
    /// # Errors
    /// The update changes the destination or is invalid.
    pub fn update(&self, stored: &ConfigEntry, pair: &Pair) -> Result<Change, Refusal> {
        self.check(pair)?;
        if pair.tenancy != stored.tenancy || !stored.name.eq_ignore_ascii_case(&pair.destination) {
            return Err(
                "Cannot modify Destination partition/namespace/name for an intention once it exists.".into(),
            );
        }
        if !body(stored).is_some_and(|b| b.sources.iter().any(|s| s.legacy_id == self.id)) {
            return Err(Refusal::from(format!("Cannot modify non-existent intention: '{}'", self.id)));
        }
        edited(stored.clone(), |sources| {
            if let Some(old) = sources.iter_mut().find(|s| s.legacy_id == self.id) {
                *old = self.source(pair, &old.legacy_create_time);
            }
        })
    }
}

/// Finds an intention by its legacy ID.
pub fn by_id<'a>(entries: &'a [Arc<ConfigEntry>], id: &str) -> Option<Intention<'a>> {
    all(entries).into_iter().find(|i| !id.is_empty() && i.source.legacy_id.eq_ignore_ascii_case(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::entry::{IntentionHttp, IntentionPermission};

    fn pair(source: &str, destination: &str) -> Pair {
        let (source, destination) = (Str::new(source), Str::new(destination));
        Pair {
            tenancy: Tenancy::default(),
            from: Tenancy::default(),
            peer: Str::default(),
            sameness_group: Str::default(),
            source,
            destination,
        }
    }

    fn with_action(action: &str) -> IntentionSource {
        IntentionSource { action: action.into(), ..IntentionSource::default() }
    }

    fn set(change: Result<Change, Refusal>) -> ConfigEntry {
        match change.unwrap() {
            Change::Set(entry) => *entry,
            other => panic!("{other:?}"),
        }
    }

    fn shown(entry: &ConfigEntry) -> Vec<(String, String)> {
        let stored = [Arc::new(entry.clone())];
        all(&stored).iter().map(|i| (i.source.name.to_string(), i.source.action.to_string())).collect()
    }

    #[test]
    fn a_pair_has_one_intention() {
        let none = Map::new();
        let one = set(upsert(None, &pair("*", "db"), &with_action("deny"), &none));
        let two = set(upsert(Some(&one), &pair("web", "db"), &with_action("allow"), &none));
        assert_eq!(shown(&two), [("web".into(), "allow".into()), ("*".into(), "deny".into())]);
        let other = set(upsert(Some(&two), &pair("Web", "db"), &with_action("deny"), &none));
        assert_eq!(shown(&other).len(), 2);
        let rest = set(remove(Some(&other), &pair("web", "db")));
        assert_eq!(remove(Some(&rest), &pair("*", "db")), Ok(Change::Delete));
        assert_eq!(remove(Some(&rest), &pair("nobody", "db")), Ok(Change::None));
        assert_eq!(remove(None, &pair("web", "db")), Ok(Change::None));
        let errors = upsert(None, &pair("web", "db"), &with_action("maybe"), &none).unwrap_err().to_string();
        assert_eq!(errors, "Sources[0].Action must be set to 'allow' or 'deny'");
        let meta = [("a".into(), "b".into())].into();
        assert!(upsert(Some(&rest), &pair("web", "db"), &with_action("deny"), &meta).is_err());
    }

    #[test]
    fn single_intentions_keep_conditions_and_the_dry_run() {
        let permission =
            serde_json::json!({ "Action": "allow", "IPs": ["10.0.0.0/8"], "HTTP": { "PathPrefix": "/" } });
        let written = serde_json::json!({ "Kind": "service-intentions", "Name": "db", "DryRun": true,
            "Sources": [{ "Name": "web", "Permissions": [permission] }] });
        let (stored, none, web) = (crate::read(&written).unwrap(), Map::new(), pair("web", "db"));
        let mut again = stored.clone();
        crate::prepare(&mut again).unwrap();
        assert_eq!((&again, shown(&stored)), (&stored, Vec::new()));

        let mut source = body(&stored).unwrap().dry_run_sources[0].clone();
        let both = set(upsert(Some(&stored), &web, &source, &none));
        assert_eq!(shown(&both).len(), 1);
        source.permissions[0].conditions.ips.clear();
        assert!(upsert(Some(&both), &web, &source, &none).is_err(), "as an older client writes it back");
        let rest = set(remove(Some(&both), &web));
        assert_eq!(body(&rest).unwrap().dry_run_sources, body(&stored).unwrap().dry_run_sources);
    }

    #[test]
    fn an_invalid_stored_regex_does_not_block_other_sources() {
        let permission = |regex: &str| {
            let http = IntentionHttp { path_regex: regex.into(), ..IntentionHttp::default() };
            let one = IntentionPermission { action: "allow".into(), http: Some(http), ..Default::default() };
            IntentionSource { permissions: vec![one], ..IntentionSource::default() }
        };
        let none = Map::new();
        let mut stored = set(upsert(None, &pair("web", "db"), &permission("/a"), &none));
        if let EntryBody::ServiceIntentions(body) = &mut stored.body {
            body.sources[0].permissions = permission("/a(b").permissions;
        }
        assert!(!crate::has_valid_regexes(&body(&stored).unwrap().sources[0]));
        let both = set(upsert(Some(&stored), &pair("api", "db"), &with_action("deny"), &none));
        assert_eq!(remove(Some(&stored), &pair("web", "db")), Ok(Change::Delete));
        let errors = upsert(Some(&both), &pair("shop", "db"), &permission("/c["), &none).unwrap_err();
        assert!(
            errors.to_string().starts_with("Sources[2].Permissions[0].HTTP.PathRegex \"/c[\" is not"),
            "{errors}"
        );
    }

    #[test]
    fn legacy_intentions_keep_their_ids() {
        let allow = with_action("allow");
        let legacy = |id| Legacy { id, wanted: &allow, now: "2026-01-02T03:04:05Z" };
        let first = set(legacy("id-1").create(None, &pair("web", "db")));
        let both = set(legacy("id-2").create(Some(&first), &pair("api", "db")));
        let twice = legacy("id-3").create(Some(&both), &pair("web", "db")).unwrap_err().to_string();
        assert!(twice.ends_with("defines \"web\" more than once"), "{twice}");
        let deny = with_action("deny");
        let later = Legacy { id: "id-1", wanted: &deny, now: "2027-01-02T03:04:05Z" };
        let changed = set(later.update(&both, &pair("web", "db")));
        let stored = [Arc::new(changed.clone())];
        let found = by_id(&stored, "ID-1").unwrap().source;
        assert_eq!(
            (found.action.as_str(), found.legacy_create_time.as_str()),
            ("deny", "2026-01-02T03:04:05Z")
        );
        assert!(later.update(&both, &pair("web", "other")).is_err());
        // An upsert by name drops the legacy ID, after which the legacy API cannot edit the entry.
        let mixed = set(upsert(Some(&changed), &pair("web", "db"), &with_action("allow"), &Map::new()));
        let stored = [Arc::new(mixed.clone())];
        assert!(by_id(&stored, "id-1").is_none() && by_id(&stored, "id-2").is_some());
        assert!(legacy("id-4").create(Some(&mixed), &pair("x", "db")).is_err());
        let nobody = legacy("id-5").create(None, &pair("", "db")).unwrap_err().to_string();
        assert_eq!(nobody, "1 error occurred:\n\t* SourceName must be set\n\n");
    }
}
