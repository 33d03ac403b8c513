//! Cross-entry validation of config entries.
//!
//! `service_config::chain` validates discovery chains, using the same rules as for compiling them.

use super::{EntryTable, groups, links::Link};
use crate::scope::{Scope, Scoped};
use service_config::{
    View, api_gateway,
    chain::{self, CHAIN_BYTES_MAX, ExportValidator, SHARES_MAX, Validator},
    is_http,
    permissions::{jwts, needs_http},
    sameness::Member,
};
use std::{collections::BTreeSet, sync::Arc};
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKey, EntryKind, IngressListener, ServiceIntentions, ServiceRef},
    format::Rules,
    names::fold,
    validate::error_list,
};

type Checked = Result<(), String>;

/// Maximum number of `control-plane-request-limit` entries, since every request is checked against every entry.
const REQUEST_LIMITS_MAX: usize = 4;

/// A service's tenancy and case-folded name.
type ServiceKey = (Tenancy, Str);

/// Validates everything that depends on the entry at `key`, ignoring other tenancies. The two tables differ only in that entry.
pub(super) fn check_alone(before: &EntryTable, after: &EntryTable, key: &EntryKey, rules: Rules) -> Checked {
    let owner = Tenancy::default();
    let checker =
        GraphChecker { tables: vec![(owner.clone(), after)], view: View::alone(after, &owner).by(rules) };
    checker.check(before, after, &owner, key)
}

/// Validates everything that depends on the entry at `key`, in all tenancies. `before` is the table of `owner` before the change.
pub(super) fn check(
    before: &EntryTable,
    all: &Scoped<EntryTable>,
    owner: &Tenancy,
    key: &EntryKey,
    rules: Rules,
) -> Checked {
    let tables = all.iter().map(|(scope, table)| (scope.tenancy, table)).collect();
    let checker = GraphChecker { tables, view: View::new(all, owner).by(rules) };
    all.read(owner, |after| checker.check(before, after, owner, key))
}

/// The config entries of all tenancies before and after one or more changes.
pub(crate) struct Transition<'a> {
    before: &'a Scoped<EntryTable>,
    after: Scoped<EntryTable>,
    keys: Vec<(Tenancy, EntryKey)>,
}

impl<'a> Transition<'a> {
    /// A change is a write if it has an entry, or else a deletion.
    pub fn new<'b>(
        before: &'a Scoped<EntryTable>,
        changes: impl IntoIterator<Item = ((&'b Tenancy, EntryKey), Option<&'b ConfigEntry>)>,
    ) -> Self {
        let (mut after, mut keys) = (before.clone(), Vec::new());
        for ((owner, key), entry) in changes {
            let table = after.get_mut(&Scope::local(owner));
            table.take(&key);
            if let Some(entry) = entry {
                table.insert(Arc::new(entry.clone()));
            }
            keys.push((owner.clone(), key));
        }
        Self { before, after, keys }
    }

    fn checker(&self) -> GraphChecker<'_> {
        let tables = self.after.iter().map(|(scope, table)| (scope.tenancy, table)).collect();
        GraphChecker { tables, view: View::new(&self.after, &Tenancy::default()) }
    }

    /// Validates everything that depends on a changed entry, and each service only once.
    pub fn check(&self) -> Result<(), Str> {
        let (mut checker, mut dependents) = (self.checker(), Dependents::default());
        for (owner, key) in &self.keys {
            checker.view = checker.view.of(owner);
            let check = |before: &EntryTable| {
                self.after
                    .read(owner, |after| checker.check_entry(before, after, owner, key, &mut dependents))
            };
            self.before.read(owner, check).map_err(|why| format!("{}/{}: {why}", key.kind, key.name))?;
        }
        Ok(checker.check_services(checker.services_of(dependents))?)
    }

    /// Applies the rules that only the leader checks, before it proposes the changes.
    pub fn admit(&self) -> Result<(), Str> {
        let mut checker = self.checker();
        // The state machine's own check of a single deletion can miss other namespaces.
        for (owner, key) in self.keys.iter().filter(|(_, key)| key.kind == EntryKind::JwtProvider) {
            if self.after.read(owner, |table| table.get(key).is_none()) {
                checker.view = checker.view.of(owner);
                self.before.read(owner, |table| checker.unused_provider(table, owner, key))?;
            }
        }
        self.check_exports(&checker)?;
        Ok(self.check_growth(&checker)?)
    }

    /// Rejects a router or splitter that would grow a discovery chain past the size limits. A chain that is already too large may keep its
    /// size or shrink.
    fn check_growth(&self, checker: &GraphChecker<'_>) -> Checked {
        let may_grow = |(owner, key): &&(Tenancy, EntryKey)| {
            matches!(key.kind, EntryKind::ServiceRouter | EntryKind::ServiceSplitter)
                && self.after.read(owner, |table| table.get(key).is_some())
        };
        let written = self.keys.iter().filter(may_grow).map(|(owner, key)| (owner.clone(), key.name.clone()));
        let (mut old, mut new) = (Validator::default(), Validator::default());
        for (owner, service) in checker.affected(written.collect()) {
            // Skip the size check if a discovery chain is invalid. That error is reported later, when the entry is applied.
            let Some(size) = new.size(&checker.view.of(&owner), &service) else { break };
            let mut stored = || old.size(&View::new(self.before, &owner), &service).unwrap_or_default();
            if size.shares > SHARES_MAX && size.shares > stored().shares {
                return Err(format!(
                    "discovery chain {service:?} splits its traffic into more than {SHARES_MAX} shares"
                ));
            }
            if size.bytes > CHAIN_BYTES_MAX && size.bytes > stored().bytes {
                return Err(format!(
                    "discovery chain {service:?} is too large: its routes and splits expand to about {} bytes (limit: {CHAIN_BYTES_MAX})",
                    size.bytes
                ));
            }
        }
        Ok(())
    }

    /// Rejects a change that would give a service exported to a peer a discovery chain that mesh gateways cannot serve. A service that
    /// already has such a chain does not block other writes.
    fn check_exports(&self, checker: &GraphChecker<'_>) -> Checked {
        let of_partition = [EntryKind::ExportedServices, EntryKind::SamenessGroup, EntryKind::ProxyDefaults];
        let has_exports = |table: &EntryTable| table.list(Some(EntryKind::ExportedServices)).next().is_some();
        let mut dependents = Dependents::default();
        for (owner, key) in
            self.keys.iter().filter(|(owner, _)| self.after.read(&owner.node_scope(), has_exports))
        {
            if CHAIN_KINDS.contains(&key.kind) || key.kind == EntryKind::ServiceDefaults {
                dependents.services.insert((owner.clone(), key.name.clone()));
            } else if of_partition.contains(&key.kind) {
                dependents.tenancies.insert(owner.clone());
            }
        }
        let (mut old, mut new) = (ExportValidator::default(), ExportValidator::default());
        for (owner, service) in &checker.services_of(dependents) {
            let (old_view, new_view) = (View::new(self.before, owner), checker.view.of(owner));
            let exported =
                |view: &View<'_>| view.consumers(service).iter().any(|c| matches!(c, Member::Peer(_)));
            if let Err(reason) = new.check(&new_view, service) {
                if exported(&new_view) && (old.check(&old_view, service).is_ok() || !exported(&old_view)) {
                    return Err(reason.into());
                }
            } else if let Err(reason) = ExportValidator::check_change(&old_view, &new_view, service)
                && exported(&old_view)
                && exported(&new_view)
            {
                return Err(reason.into());
            }
        }
        Ok(())
    }
}

/// The changes that can invalidate the discovery chains, intentions or listeners of services.
#[derive(Default)]
struct Dependents {
    /// Services whose own entries have changed.
    services: BTreeSet<ServiceKey>,
    /// Tenancies in which an entry for all services has changed.
    tenancies: BTreeSet<Tenancy>,
}

/// Rejects an ingress and a terminating gateway with the same name.
fn gateway_clash(table: &EntryTable, key: &EntryKey) -> Checked {
    let other = if key.kind == EntryKind::IngressGateway {
        EntryKind::TerminatingGateway
    } else {
        EntryKind::IngressGateway
    };
    match (table.get(key), table.get(&EntryKey { kind: other, name: key.name.clone() })) {
        (Some(entry), Some(_)) => Err(format!(
            "cannot create a \"{}\" config entry with name {:?}, a \"{other}\" config entry with that name already exists",
            key.kind,
            entry.name.as_str()
        )),
        _ => Ok(()),
    }
}

/// Names of the JWT providers that these intentions reference.
fn providers(b: &ServiceIntentions) -> BTreeSet<&Str> {
    let of_permissions = jwts(&b.sources).chain(jwts(&b.dry_run_sources));
    b.jwt.iter().chain(of_permissions).flat_map(|j| &j.providers).map(|p| &p.name).collect()
}

const CHAIN_KINDS: [EntryKind; 3] =
    [EntryKind::ServiceRouter, EntryKind::ServiceSplitter, EntryKind::ServiceResolver];

/// All services that have entries or ingress listeners in `table` and so could be invalidated by a change.
fn all_services(view: &View<'_>, owner: &Tenancy, table: &EntryTable) -> BTreeSet<ServiceKey> {
    let named = CHAIN_KINDS.into_iter().chain([EntryKind::ServiceDefaults, EntryKind::ServiceIntentions]);
    let named = named.flat_map(|k| table.list(Some(k)));
    let mut out: BTreeSet<ServiceKey> = named.map(|e| (owner.clone(), fold(&e.name))).collect();
    for entry in table.list(Some(EntryKind::IngressGateway)) {
        if let EntryBody::IngressGateway(b) = &entry.body {
            out.extend(
                b.listeners
                    .iter()
                    .flat_map(|l| &l.services)
                    .filter_map(|s| resolve_service(view, owner, &s.name)),
            );
        }
    }
    out
}

/// Resolves a gateway's reference to a service. Returns `None` if the reference names a namespace or partition, but `view` covers only the
/// gateway's own.
fn resolve_service(view: &View<'_>, owner: &Tenancy, service: &ServiceRef) -> Option<ServiceKey> {
    let is_visible = !(view.is_alone() && service.has_explicit_tenancy());
    is_visible.then(|| (view.owner(owner, &service.namespace, &service.partition), fold(service)))
}

/// Validates the entries affected by a change.
struct GraphChecker<'a> {
    /// The tables after the change, by tenancy.
    tables: Vec<(Tenancy, &'a EntryTable)>,
    /// The tables as seen from the changed entry's tenancy.
    view: View<'a>,
}

impl<'a> GraphChecker<'a> {
    fn check(&self, before: &EntryTable, after: &EntryTable, owner: &Tenancy, key: &EntryKey) -> Checked {
        let mut dependents = Dependents::default();
        self.check_entry(before, after, owner, key, &mut dependents)?;
        self.check_services(self.services_of(dependents))
    }

    fn services_of(&self, Dependents { services, tenancies }: Dependents) -> BTreeSet<ServiceKey> {
        let mut all = self.affected(services);
        let governed = tenancies.iter().flat_map(|owner| self.governed_by(owner));
        all.extend(governed.flat_map(|(owner, table)| all_services(&self.view, owner, table)));
        all
    }

    /// Validates the entry at `key`, and notes what else must be validated.
    fn check_entry(
        &self,
        before: &EntryTable,
        after: &EntryTable,
        owner: &Tenancy,
        key: &EntryKey,
        dependents: &mut Dependents,
    ) -> Checked {
        let own = || (owner.clone(), key.name.clone());
        if let Some(entry) = after.get(key) {
            groups::check_references(&self.view, entry)?;
        }
        match key.kind {
            EntryKind::SamenessGroup => match after.get(key) {
                Some(group) => groups::check_default(after, group),
                None => self.governed_by(owner).try_for_each(|(_, table)| groups::check_unused(table, key)),
            },
            EntryKind::ServiceDefaults => {
                dependents.services.insert(own());
                self.check_permissive(after, key)
            }
            EntryKind::ProxyDefaults => {
                dependents.tenancies.insert(owner.clone());
                self.check_permissive(after, key)
            }
            EntryKind::ServiceRouter | EntryKind::ServiceSplitter | EntryKind::ServiceResolver => {
                // Revalidate only the discovery chains that reach this service. The chains of the entry's former targets do not depend on
                // it.
                dependents.services.insert(own());
                Ok(())
            }
            EntryKind::ServiceIntentions => {
                self.known_providers(after, key)?;
                self.check_intentions(&own())
            }
            EntryKind::IngressGateway | EntryKind::TerminatingGateway => {
                gateway_clash(after, key)?;
                self.check_ingress(&own(), |_| true)
            }
            EntryKind::JwtProvider if after.get(key).is_none() => self.unused_provider(before, owner, key),
            EntryKind::RequestLimit
                if before.get(key).is_none() && after.list(Some(key.kind)).count() > REQUEST_LIMITS_MAX =>
            {
                Err(format!("there can be at most {REQUEST_LIMITS_MAX} {} entries", key.kind))
            }
            EntryKind::Mesh
            | EntryKind::RequestLimit
            | EntryKind::RateLimit
            | EntryKind::ProductUsage
            | EntryKind::JwtProvider
            | EntryKind::ExportedServices
            | EntryKind::ApiGateway
            | EntryKind::BoundApiGateway
            | EntryKind::HttpRoute
            | EntryKind::TcpRoute
            | EntryKind::InlineCertificate
            | EntryKind::FileSystemCertificate => Ok(()),
        }
    }

    fn table(&self, owner: &Tenancy) -> Option<&'a EntryTable> {
        self.tables.iter().find(|(other_owner, _)| other_owner == owner).map(|(_, table)| *table)
    }

    /// The tables to which `owner`'s partition-wide entries apply.
    fn governed_by(&self, owner: &Tenancy) -> impl Iterator<Item = &(Tenancy, &'a EntryTable)> {
        self.tables
            .iter()
            .filter(move |(other_owner, _)| other_owner == owner || other_owner.node_scope() == *owner)
    }

    /// Rejects permissive mTLS unless the `mesh` entry allows it.
    fn check_permissive(&self, table: &EntryTable, key: &EntryKey) -> Checked {
        let (mode, ports) = match table.get(key).map(|e| &e.body) {
            Some(EntryBody::ServiceDefaults(b)) => (&b.mutual_tls_mode, b.ports.as_slice()),
            Some(EntryBody::ProxyDefaults(b)) => (&b.mutual_tls_mode, &[][..]),
            _ => return Ok(()),
        };
        let at = match ports.iter().position(|port| port.mutual_tls_mode == "permissive") {
            _ if mode == "permissive" => String::new(),
            Some(i) => format!("Ports[{i}]."),
            None => return Ok(()),
        };
        if !self.view.mesh().is_some_and(|m| m.allow_enabling_permissive_mutual_tls) {
            return Err(format!(
                "cannot set {at}MutualTLSMode=permissive because AllowEnablingPermissiveMutualTLS=false in the \
                 mesh config entry"
            ));
        }
        Ok(())
    }

    fn known_providers(&self, table: &EntryTable, key: &EntryKey) -> Checked {
        let Some(EntryBody::ServiceIntentions(b)) = table.get(key).map(|e| &e.body) else { return Ok(()) };
        let missing: Vec<String> = providers(b)
            .into_iter()
            .filter(|name| self.view.shared(EntryKind::JwtProvider, name).is_none())
            .map(|name| format!("Referenced JWT Provider does not exist. Provider Name: {name}"))
            .collect();
        if missing.is_empty() { Ok(()) } else { Err(error_list(missing.iter())) }
    }

    fn unused_provider(&self, before: &EntryTable, owner: &Tenancy, key: &EntryKey) -> Checked {
        let Some(provider) = before.get(key) else { return Ok(()) };
        for entry in self.governed_by(owner).flat_map(|(_, t)| t.list(Some(EntryKind::ServiceIntentions))) {
            let EntryBody::ServiceIntentions(b) = &entry.body else { continue };
            if providers(b).into_iter().any(|name| fold(name) == key.name) {
                return Err(format!(
                    "cannot delete jwt provider config entry referenced by an intention. Provider name: {}, intention name: {}",
                    provider.name, entry.name
                ));
            }
        }
        for (from, table) in &self.tables {
            let users = [EntryKind::ApiGateway, EntryKind::HttpRoute]
                .into_iter()
                .flat_map(|kind| table.list(Some(kind)));
            for entry in
                users.filter(|entry| api_gateway::providers(entry).iter().any(|name| fold(name) == key.name))
            {
                // A route's JWT providers are resolved in its gateway's namespace.
                let gateways = if let EntryBody::HttpRoute(b) = &entry.body {
                    b.parents.iter().map(|p| self.view.owner(from, &p.namespace, "")).collect()
                } else {
                    vec![from.clone()]
                };
                if gateways
                    .iter()
                    .any(|other_owner| other_owner == owner || other_owner.node_scope() == *owner)
                {
                    return Err(format!(
                        "cannot delete jwt provider config entry referenced by an {}. Provider name: {}, entry name: {}",
                        entry.kind(),
                        provider.name,
                        entry.name
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns the config entry references to a service, each with the position in `self.tables` of the referring table.
    fn links_to(&self, (owner, name): &ServiceKey) -> Vec<(usize, Link)> {
        let mut out = Vec::new();
        for (at, (from, table)) in self.tables.iter().enumerate() {
            let links =
                table.links.to(name).filter(|l| self.view.owner(from, &l.namespace, &l.partition) == *owner);
            out.extend(links.map(|link| (at, link.clone())));
        }
        out
    }

    /// These services and all whose discovery chains may reach one of them.
    fn affected(&self, mut out: BTreeSet<ServiceKey>) -> BTreeSet<ServiceKey> {
        let mut todo = Vec::from_iter(out.iter().cloned());
        while let Some(next) = todo.pop() {
            for (at, link) in self.links_to(&next) {
                let from = (self.tables[at].0.clone(), link.from.name);
                if CHAIN_KINDS.contains(&link.from.kind) && out.insert(from.clone()) {
                    todo.push(from);
                }
            }
        }
        out
    }

    fn check_services(&self, services: BTreeSet<ServiceKey>) -> Checked {
        let (mut validator, mut gateways) = (Validator::default(), BTreeSet::new());
        for service in &services {
            validator.check(&self.view.of(&service.0), &service.1)?;
            self.check_intentions(service)?;
            for (at, link) in self.links_to(service) {
                let is_visible =
                    !self.view.is_alone() || (link.namespace.is_empty() && link.partition.is_empty());
                if link.from.kind == EntryKind::IngressGateway && is_visible {
                    gateways.insert((at, link.from.name));
                }
            }
        }
        // Skip TCP listeners, which accept a service of any protocol. Under [`Rules::Original`] they are still validated, to match earlier
        // releases.
        let is_affected = |l: &IngressListener| l.protocol != "tcp" || self.view.rules() == Rules::Original;
        gateways
            .into_iter()
            .try_for_each(|(at, name)| self.check_ingress(&(self.tables[at].0.clone(), name), is_affected))
    }

    /// Rejects L7 permissions for a service whose protocol is not HTTP-based.
    fn check_intentions(&self, (owner, service): &ServiceKey) -> Checked {
        let entry =
            self.table(owner).and_then(|t| t.get(&EntryKey::new(EntryKind::ServiceIntentions, service)));
        let Some(EntryBody::ServiceIntentions(b)) = entry.map(|e| &e.body) else { return Ok(()) };
        let protocol = chain::protocol(&self.view.of(owner), service);
        let mut permissions = b.sources.iter().chain(&b.dry_run_sources).flat_map(|s| &s.permissions);
        if !is_http(&protocol) && permissions.any(needs_http) {
            return Err(format!(
                "service {service:?} has protocol {protocol:?}, which is incompatible with L7 intentions permissions"
            ));
        }
        Ok(())
    }

    /// Checks that each listener's protocol matches that of its services.
    fn check_ingress(
        &self,
        (owner, gateway): &ServiceKey,
        is_checked: impl Fn(&IngressListener) -> bool,
    ) -> Checked {
        let entry = self.table(owner).and_then(|t| t.get(&EntryKey::new(EntryKind::IngressGateway, gateway)));
        let Some(EntryBody::IngressGateway(b)) = entry.map(|e| &e.body) else { return Ok(()) };
        for l in b.listeners.iter().filter(|l| is_checked(l)) {
            for s in l.services.iter().filter(|s| s.name != "*") {
                let Some((owner, _)) = resolve_service(&self.view, owner, &s.name) else { continue };
                let protocol = chain::protocol(&self.view.of(&owner), &s.name);
                if protocol != l.protocol {
                    return Err(format!(
                        "service {:?} has protocol {protocol:?}, which does not match defined listener protocol {:?}",
                        s.name.as_str(),
                        l.protocol.as_str()
                    ));
                }
            }
        }
        Ok(())
    }
}
