//! Merges a token's rules and makes access decisions.
//!
//! Rules are grouped into *zones*, by the partitions and namespaces that they apply to. Within a zone, an exact rule wins, then the longest
//! prefix rule. If neither matches, the next wider zone is searched, and finally the default policy applies. The order of policies is
//! irrelevant ([`Level::merged`]).
//!
//! Rules are case-sensitive, but service names in the catalog are not. A rule that withholds `write` on a service therefore also covers
//! names that differ only in case, unless an equally or more specific rule matches them.

use crate::{
    permission::{Level, Permission, Resource},
    rules::{Label, Rule, Zone},
};
use ahash::AHashMap;
use parking_lot::Mutex;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    iter::once,
    sync::atomic::{AtomicU64, Ordering},
};
use types::{
    Str, Tenancy,
    names::{DEFAULT, fold},
};

/// The compiled permissions of a token.
#[derive(Debug)]
pub struct Authorizer {
    id: u64,
    zones: Vec<(Zone, Table)>,
    defaults: Defaults,
    /// The token's partition; `None` for an internal token that is not stored.
    partition: Option<Str>,
    links: Vec<Str>,
    /// Whether every request is allowed.
    all: bool,
    /// Caches recent results of [`Self::reads_imports`], which scans the rules and is called for each imported row.
    imports: Mutex<VecDeque<ImportDecision>>,
}

/// Bounds the import decision cache, whose keys include a client-supplied partition name.
const IMPORT_DECISIONS_MAX: usize = 16;

#[derive(Debug)]
struct ImportDecision {
    resource: Resource,
    partition: Str,
    allowed: bool,
}

/// Agent-wide ACL settings that apply to every token.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Defaults {
    /// The default policy: whether access is allowed when no rule matches. It never applies to the `acl` resource.
    pub allow: bool,
    /// Whether recursive KV reads require the `list` access level.
    pub lists_keys: bool,
}

/// The rules that apply to one zone, which is a set of partitions and namespaces.
#[derive(Default, Debug)]
struct Table {
    single: BTreeMap<Resource, Level>,
    labelled: Labelled,
    /// Lowercase copies of the service and intention rules that have capitals in their names and grant less than `write`. They stop a token
    /// from bypassing such a rule by changing the case of a service name.
    folded: Option<Box<Labelled>>,
}

impl Table {
    fn add(&mut self, resource: Resource, label: &Label, level: Level) {
        self.labelled.add(resource, label, level);
        if ignores_case(resource) && level < Level::Write && label.folded() != *label {
            self.folded.get_or_insert_default().add(resource, &label.folded(), level);
        }
    }
}

/// Whether the catalog treats this resource's names as case-insensitive.
fn ignores_case(resource: Resource) -> bool {
    matches!(resource, Resource::Service | Resource::Intention)
}

/// The rules that name what they match, as in `service "web"`, indexed by resource type.
#[derive(Default, Debug)]
struct Labelled([Option<Box<Labels>>; Resource::ALL.len()]);

impl Labelled {
    fn get(&self, resource: Resource) -> Option<&Labels> {
        self.0[resource as usize].as_deref()
    }
    fn add(&mut self, resource: Resource, label: &Label, level: Level) {
        self.0[resource as usize].get_or_insert_default().add(label, level);
    }
}

/// The exact and prefix rules of one resource.
#[derive(Default, Debug)]
struct Labels {
    exact: AHashMap<Str, Level>,
    prefixes: AHashMap<Str, Level>,
    /// The distinct prefix lengths, longest first.
    lengths: Vec<usize>,
}

impl Labels {
    fn level(&self, name: &str) -> Option<Level> {
        self.exact.get(name).copied().or_else(|| self.covering(name))
    }
    /// Returns the specificity and level of the most specific rule that matches `name`.
    fn narrowest(&self, name: &str) -> Option<(usize, Level)> {
        let prefix = |len: &usize| Some((*len, *self.prefixes.get(name.get(..*len)?)?));
        self.exact
            .get(name)
            .map(|level| (usize::MAX, *level))
            .or_else(|| self.lengths.iter().find_map(prefix))
    }
    /// Returns the level of the longest prefix rule that matches `name`.
    fn covering(&self, name: &str) -> Option<Level> {
        let heads = self.lengths.iter().filter_map(|len| name.get(..*len));
        heads.filter_map(|head| self.prefixes.get(head)).next().copied()
    }
    fn grants_anything(&self) -> bool {
        self.exact.values().chain(self.prefixes.values()).any(|level| *level > Level::Deny)
    }
    fn add(&mut self, label: &Label, level: Level) {
        match label {
            Label::Exact(name) => drop(self.exact.insert(name.clone(), level)),
            Label::Prefix(prefix) => {
                self.prefixes.insert(prefix.clone(), level);
                if let Err(at) =
                    self.lengths.binary_search_by_key(&Reverse(prefix.len()), |len| Reverse(*len))
                {
                    self.lengths.insert(at, prefix.len());
                }
            }
        }
    }
}

/// Accumulates the levels of all rules with the same label.
#[derive(Clone, Copy, Default)]
struct Draft {
    level: Option<Level>,
    intentions: Option<Level>,
}

fn merge(to: &mut Option<Level>, more: Option<Level>) {
    *to = match (*to, more) {
        (Some(a), Some(b)) => Some(a.merged(b)),
        (a, b) => a.or(b),
    };
}

impl Authorizer {
    /// Builds an authorizer by merging rules from any number of policies.
    pub fn new<'a>(rules: impl IntoIterator<Item = &'a Rule>, defaults: Defaults) -> Self {
        let mut drafts: BTreeMap<(&Zone, Resource, Option<&Label>), Draft> = BTreeMap::new();
        for rule in rules {
            let draft = drafts.entry((&rule.zone, rule.resource, rule.label.as_ref())).or_default();
            merge(&mut draft.level, Some(rule.level));
            merge(&mut draft.intentions, rule.intentions);
        }
        let mut zones: BTreeMap<Zone, Table> = BTreeMap::new();
        for ((zone, resource, label), draft) in drafts {
            let Some(level) = draft.level else { continue };
            let table = zones.entry(zone.clone()).or_default();
            let Some(label) = label else {
                table.single.insert(resource, level);
                continue;
            };
            table.add(resource, label, level);
            if resource == Resource::Service {
                // By default, read access to a service includes read access to its intentions.
                let derived = if level == Level::Deny { Level::Deny } else { Level::Read };
                let intentions = draft.intentions.unwrap_or(derived);
                table.add(Resource::Intention, label, intentions);
            }
        }
        let mut zones: Vec<_> = zones.into_iter().collect();
        // Sort the rule tables so that those with the most specific partition and namespace come first.
        let width = |label: &Label| (matches!(label, Label::Prefix(_)), Reverse(label.text().len()));
        zones.sort_by_key(|(zone, _)| (width(&zone.partition), width(&zone.namespace)));
        let imports = Mutex::default();
        Self { id: fresh_id(), zones, defaults, partition: None, links: Vec::new(), all: false, imports }
    }

    /// Sets the token's partition. For a token outside the default partition, rules for other partitions can only restrict access.
    #[must_use]
    pub fn in_partition(self, partition: &str) -> Self {
        Self { partition: Some(Str::new(partition)), imports: Mutex::default(), ..self }
    }

    /// Records the IDs of the policies and roles that the rules came from.
    #[must_use]
    pub(crate) fn linked_to(self, links: Vec<Str>) -> Self {
        Self { links, ..self }
    }

    /// IDs of the policies and roles that the rules came from.
    pub fn links(&self) -> &[Str] {
        &self.links
    }

    /// The token's partition; `None` for an internal token that is not stored.
    pub fn partition(&self) -> Option<&str> {
        self.partition.as_deref()
    }

    /// Whether `tenancy` is beyond the token's partition boundary, so that no rule can grant access there.
    pub(crate) fn is_outside(&self, tenancy: &Tenancy) -> bool {
        self.partition().is_some_and(|own| own != DEFAULT && own != tenancy.partition())
    }

    /// Whether access is denied whatever the rules say, because `tenancy` is outside the token's partition and the default is deny.
    pub(crate) fn is_barred(&self, resource: Resource, tenancy: &Tenancy) -> bool {
        self.is_outside(tenancy) && !self.default_for(resource)
    }

    /// Returns an authorizer that allows everything.
    pub fn allow_all() -> Self {
        Self { all: true, ..Self::new([], Defaults { allow: true, lists_keys: false }) }
    }

    /// Returns this authorizer's unique ID. Callers with equal IDs have the same permissions, and a change of permissions yields a new ID.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Whether every request is allowed.
    pub fn allows_everything(&self) -> bool {
        self.all
    }

    /// Whether access is allowed when no rule matches.
    pub fn is_open(&self) -> bool {
        self.all || self.defaults.allow
    }

    /// Whether recursive KV reads require the `list` access level.
    pub fn lists_keys(&self) -> bool {
        self.defaults.lists_keys
    }

    fn tables<'a>(&'a self, tenancy: &'a Tenancy) -> impl Iterator<Item = &'a Table> {
        let fits = |zone: &Zone| {
            zone.partition.fits(tenancy.partition()) && zone.namespace.fits(tenancy.namespace())
        };
        self.zones.iter().filter(move |(zone, _)| fits(zone)).map(|(_, table)| table)
    }

    /// Returns the level of the highest-precedence matching rule, if any.
    pub fn level(&self, resource: Resource, tenancy: &Tenancy, name: Option<&str>) -> Option<Level> {
        self.tables(tenancy).find_map(|table| match name {
            Some(name) => table.labelled.get(resource)?.level(name),
            None => table.single.get(&resource).copied(),
        })
    }

    /// Whether writing `name` is forbidden by a rule that matches it only when case is ignored. That rule must grant less than `write`, and
    /// be more specific than every case-sensitive match.
    pub(crate) fn guards_other_spelling(&self, resource: Resource, tenancy: &Tenancy, name: &str) -> bool {
        if !ignores_case(resource) {
            return false;
        }
        let folded = fold(name);
        let decide = |table: &Table| {
            let find = |labelled: &Labelled, name: &str| labelled.get(resource)?.narrowest(name);
            let own = find(&table.labelled, name).map(|(width, _)| width);
            let others = [Some(&table.labelled), table.folded.as_deref()].into_iter().flatten();
            let other = others.filter_map(|labelled| find(labelled, &folded)).max_by_key(|(width, _)| *width);
            let guards = other.is_some_and(|(width, level)| level < Level::Write && Some(width) > own);
            (guards || own.is_some()).then_some(guards)
        };
        self.tables(tenancy).find_map(decide).unwrap_or(false)
    }

    fn default_for(&self, resource: Resource) -> bool {
        self.defaults.allow && resource != Resource::Acl
    }

    /// Whether access is allowed. For a labelled resource, a `name` of `None` checks for access to at least one name.
    pub fn allows(&self, resource: Resource, level: Level, tenancy: &Tenancy, name: Option<&str>) -> bool {
        if self.all {
            return true;
        }
        if self.is_barred(resource, tenancy) {
            return false;
        }
        // Wildcard intentions apply to every service, so `intention:read` on any service suffices to read them.
        let reads_wildcard = resource == Resource::Intention && level == Level::Read && name == Some("*");
        if reads_wildcard || (name.is_none() && resource.is_labelled()) {
            return self.allows_any(resource, level, tenancy);
        }
        if let Some(name) = name.filter(|_| resource.is_labelled()) {
            return self.allows_name(resource, level, tenancy, name);
        }
        match self.level(resource, tenancy, None) {
            Some(found) => found >= level,
            None if matches!(resource, Resource::Mesh | Resource::Peering) => {
                self.allows(Resource::Operator, level, tenancy, None)
            }
            None => self.default_for(resource),
        }
    }

    fn allows_name(&self, resource: Resource, level: Level, tenancy: &Tenancy, name: &str) -> bool {
        self.level(resource, tenancy, Some(name)).map_or(self.default_for(resource), |found| found >= level)
            && !(level == Level::Write && self.guards_other_spelling(resource, tenancy, name))
    }

    /// Whether a [`Permission`] is granted.
    pub fn has(&self, permission: &Permission) -> bool {
        self.allows(permission.resource, permission.level, &permission.tenancy, permission.name.as_deref())
    }

    /// Whether `level` is granted on at least one name.
    pub fn allows_any(&self, resource: Resource, level: Level, tenancy: &Tenancy) -> bool {
        self.all
            || (!self.is_barred(resource, tenancy)
                && self.decisions(resource, level, tenancy, "").any(|allowed| allowed))
    }

    /// Whether `level` is granted on every name that begins with `prefix`.
    pub fn allows_prefix(&self, resource: Resource, level: Level, tenancy: &Tenancy, prefix: &str) -> bool {
        self.all
            || (!self.is_barred(resource, tenancy)
                && self.decisions(resource, level, tenancy, prefix).all(|allowed| allowed))
    }

    /// Yields whether access is allowed for the names under `prefix`. Names that match the same rules share one yielded decision.
    fn decisions<'a>(
        &'a self,
        resource: Resource,
        level: Level,
        tenancy: &'a Tenancy,
        prefix: &'a str,
    ) -> impl Iterator<Item = bool> {
        let zones = move || self.tables(tenancy).filter_map(move |table| table.labelled.get(resource));
        let labels = move |of: fn(&Labels) -> &AHashMap<Str, Level>| {
            zones()
                .flat_map(move |zone| of(zone).keys())
                .map(Str::as_str)
                .filter(move |l| l.starts_with(prefix))
        };
        let allows_rest = move |prefix| {
            let found = zones().find_map(|zone| zone.covering(prefix));
            found.map_or(self.default_for(resource), |found| found >= level)
        };
        let names =
            labels(|zone| &zone.exact).map(move |name| self.allows_name(resource, level, tenancy, name));
        once(prefix).chain(labels(|zone| &zone.prefixes)).map(allows_rest).chain(names)
    }

    /// Whether the token may read anything in a namespace.
    pub fn sees_namespace(&self, tenancy: &Tenancy) -> bool {
        let seen = |table: &Table| {
            table.single.values().any(|l| *l > Level::Deny)
                || table.labelled.0.iter().flatten().any(|labels| labels.grants_anything())
        };
        self.all || self.defaults.allow || (!self.is_outside(tenancy) && self.tables(tenancy).any(seen))
    }

    /// Whether `test` holds for at least one namespace of `partition`. `None` searches all partitions.
    fn anywhere(&self, partition: Option<&str>, test: impl Fn(&Tenancy) -> bool) -> bool {
        // To test a prefix rule, append `*` to the prefix. No real name contains `*`, so no more specific rule can match that name.
        let sample = |label: &Label| match label {
            Label::Exact(name) => name.clone(),
            Label::Prefix(prefix) => Str::from(format!("{prefix}*")),
        };
        let partition = partition.or_else(|| self.partition().filter(|own| *own != DEFAULT));
        let of_zone = |zone: &Zone| {
            let partition = partition.map_or_else(|| sample(&zone.partition), Str::new);
            Tenancy::new(&partition, &sample(&zone.namespace))
        };
        test(&Tenancy::new(partition.unwrap_or(DEFAULT), ""))
            || self.zones.iter().any(|(zone, _)| test(&of_zone(zone)))
    }

    /// Whether `level` is granted on every name in every namespace of a partition, including future namespaces.
    pub(crate) fn allows_in_all_namespaces(&self, resource: Resource, level: Level, partition: &str) -> bool {
        let allows = |tenancy: &Tenancy| self.allows_prefix(resource, level, tenancy, "");
        // The name `"\0"` stands for any namespace that does not exist yet. Only a rule for all namespaces matches it.
        allows(&Tenancy::new(partition, "\0")) && !self.anywhere(Some(partition), |tenancy| !allows(tenancy))
    }

    /// Whether the token has `level` access to an unlabelled resource, such as `acl`, in at least one namespace of any partition.
    pub(crate) fn allows_anywhere(&self, resource: Resource, level: Level) -> bool {
        self.anywhere(None, |tenancy| self.allows(resource, level, tenancy, None))
    }

    /// Whether the token has `service:write` on any service in any namespace of a partition.
    pub(crate) fn writes_a_service(&self, partition: &str) -> bool {
        self.anywhere(Some(partition), |tenancy| self.allows_any(Resource::Service, Level::Write, tenancy))
    }

    /// Whether the token may read the services or nodes that a partition imports. This needs `service:write` on any service in the
    /// partition, or read access to every name of `resource` in one of the partition's namespaces.
    pub fn reads_imports(&self, resource: Resource, partition: &str) -> bool {
        let matches = |known: &&ImportDecision| known.resource == resource && known.partition == partition;
        if let Some(known) = self.imports.lock().iter().find(matches) {
            return known.allowed;
        }
        let reads_all = |tenancy: &Tenancy| self.allows_prefix(resource, Level::Read, tenancy, "");
        let allowed = self.anywhere(Some(partition), reads_all) || self.writes_a_service(partition);
        let mut recent = self.imports.lock();
        recent.push_front(ImportDecision { resource, partition: Str::new(partition), allowed });
        recent.truncate(IMPORT_DECISIONS_MAX);
        allowed
    }
}

fn fresh_id() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}
