//! Peerings, with their secrets, trust bundles and imported names.

use crate::{
    changes::ChangeSet,
    snapshot::{Parts, Record},
    topic::TableTopic,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::{collections::BTreeSet, sync::Arc};
use types::{
    SecretToken, Str, Tenancy,
    names::fold,
    peering::{Peering, PeeringSecrets, PeeringState, Remote, TrustBundle},
    record::RaftIndex,
};

/// Everything that is stored for one peering, except its imported rows.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct PeeringRow {
    pub peering: Arc<Peering>,
    pub secrets: PeeringSecrets,
    pub bundle: Option<Arc<TrustBundle>>,
    /// New CA roots, staged until every other peering with the same trust domain has sent the same roots.
    pub staged: Option<Arc<TrustBundle>>,
    /// Namespaces and names of the services that the peer exports.
    pub names: Vec<(Str, Str)>,
}

#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct PeeringIndexes {
    /// Index of the last change to a peering.
    pub rows: u64,
    /// Index of the last change to a trust bundle.
    pub bundles: u64,
    /// Raft index at which a service was last imported or withdrawn, or gained or lost its mesh instances.
    pub imports: u64,
    /// The last Raft index at which a table of rows imported from a peer became empty and was dropped. Reads of imported rows report at
    /// least this index.
    pub dropped: u64,
}

/// The key of a peering: its partition and its name, both lower-cased.
type Key = (Str, Str);

fn key(partition: &str, name: &str) -> Key {
    (Str::new(Tenancy::new(partition, "").partition()), fold(name))
}

/// Whether the presented secret equals the stored secret. Digests are compared, so that timing reveals nothing about the secret.
fn is_secret(stored: &SecretToken, presented: &SecretToken) -> bool {
    !stored.is_empty() && Sha256::digest(stored.expose()) == Sha256::digest(presented.expose())
}

fn same_roots(a: &TrustBundle, b: &TrustBundle) -> bool {
    let (a, b) = (a.root_pems.iter().map(|pem| pem.trim()), b.root_pems.iter().map(|pem| pem.trim()));
    a.collect::<BTreeSet<_>>() == b.collect::<BTreeSet<_>>()
}

#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct PeeringTable {
    rows: OrdMap<Key, Arc<PeeringRow>>,
    by_id: OrdMap<Str, Key>,
    pub index: PeeringIndexes,
}

impl PeeringTable {
    pub fn all(&self) -> impl Iterator<Item = &Arc<PeeringRow>> {
        self.rows.values()
    }

    /// The peerings of a partition, by name.
    pub fn in_partition(&self, partition: &str) -> impl Iterator<Item = &Arc<PeeringRow>> + use<'_> {
        let first = key(partition, "");
        self.rows.range(first.clone()..).take_while(move |(key, _)| key.0 == first.0).map(|(_, row)| row)
    }

    pub fn get(&self, id: &str) -> Option<&Arc<PeeringRow>> {
        self.rows.get(self.by_id.get(id)?)
    }

    pub fn named(&self, partition: &str, name: &str) -> Option<&Arc<PeeringRow>> {
        self.rows.get(&key(partition, name))
    }

    /// The row of a peering that is neither being deleted nor terminated.
    pub fn live(&self, id: &str) -> Result<&Arc<PeeringRow>, Str> {
        let row = self.get(id).ok_or_else(|| format!("peering {id:?} does not exist"))?;
        match row.peering.state {
            PeeringState::Deleting => Err("cannot write to peering that is marked for deletion".into()),
            PeeringState::Terminated => {
                Err(format!("peering {:?} was terminated by the peer", row.peering.name.as_str()).into())
            }
            PeeringState::Pending
            | PeeringState::Establishing
            | PeeringState::Active
            | PeeringState::Failing => Ok(row),
        }
    }

    /// Returns a copy of a live peering's row, and checks that its role matches `dialer`.
    fn with_role(&self, id: &str, dialer: bool) -> Result<PeeringRow, Str> {
        let row = self.live(id)?;
        if row.peering.is_dialer() != dialer {
            let role = if dialer { "dialer" } else { "acceptor" };
            return Err(
                format!("this cluster is not the {role} of peering {:?}", row.peering.name.as_str()).into()
            );
        }
        Ok(PeeringRow::clone(row))
    }

    /// Stores a row, and advances the indexes of the parts that changed.
    fn put(&mut self, index: u64, mut row: PeeringRow, changes: &mut ChangeSet) {
        let old = self.get(&row.peering.id).cloned().unwrap_or_default();
        if *old == row {
            return;
        }
        if old.peering != row.peering {
            Arc::make_mut(&mut row.peering).index.modify = index;
        }
        if old.bundle != row.bundle {
            if let Some(bundle) = &mut row.bundle {
                Arc::make_mut(bundle).index.modify = index;
            }
            self.index.bundles = index;
            changes.touch(TableTopic::TrustBundles);
        }
        if old.names != row.names {
            self.touch_imports(index, changes);
        }
        self.restore(Arc::new(row));
        self.index.rows = index;
        changes.touch(TableTopic::Peerings);
    }

    pub fn touch_imports(&mut self, index: u64, changes: &mut ChangeSet) {
        self.index.imports = index;
        changes.touch(TableTopic::Imports);
    }

    /// Returns the stored row of the peering that has the same name as `given`, or a new row if there is none.
    fn row_for(&self, index: u64, given: &Peering, dialer: bool) -> Result<PeeringRow, Str> {
        if given.id.is_empty() || given.name.is_empty() {
            return Err("a peering needs an ID and a name".into());
        }
        let (partition, name) = key(&given.partition, &given.name);
        let Some(row) = self.named(&partition, &name) else {
            if self.by_id.contains_key(&given.id) {
                return Err(format!("a peering already exists with the ID {:?}", given.id.as_str()).into());
            }
            let index = RaftIndex { create: index, modify: index };
            let peering = Peering { id: given.id.clone(), name, partition, index, ..Peering::default() };
            return Ok(PeeringRow { peering: Arc::new(peering), ..PeeringRow::default() });
        };
        let conflict = match (row.peering.is_dialer(), dialer) {
            _ if row.peering.state == PeeringState::Deleting => {
                return Err("cannot write to peering that is marked for deletion".into());
            }
            (true, false) => "there is already an established peering",
            (false, true) => "there is an existing peering expecting to be dialed",
            _ => return Ok(PeeringRow::clone(row)),
        };
        Err(format!("cannot create peering with name: {:?}; {conflict}", name.as_str()).into())
    }

    pub fn accept(
        &mut self,
        index: u64,
        given: &Peering,
        secret: &SecretToken,
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        let mut row = self.row_for(index, given, false)?;
        let peering = Arc::make_mut(&mut row.peering);
        (peering.meta, peering.state) = (given.meta.clone(), PeeringState::Pending);
        row.secrets.establishment = secret.clone();
        self.put(index, row, changes);
        Ok(())
    }

    pub fn dial(&mut self, index: u64, given: &Peering, changes: &mut ChangeSet) -> Result<(), Str> {
        if !given.is_dialer() {
            return Err("peering token peer ID value is empty".into());
        }
        let mut row = self.row_for(index, given, true)?;
        let stored = &row.peering;
        row.peering = Arc::new(Peering {
            id: stored.id.clone(),
            name: stored.name.clone(),
            partition: stored.partition.clone(),
            state: PeeringState::Establishing,
            deleted_at_ms: None,
            index: stored.index,
            ..given.clone()
        });
        self.put(index, row, changes);
        Ok(())
    }

    /// Exchanges a peering's establishment secret for a pending stream secret. Returns whether `establishment` matched.
    pub fn exchange(
        &mut self,
        index: u64,
        id: &str,
        establishment: &SecretToken,
        pending: &SecretToken,
        changes: &mut ChangeSet,
    ) -> Result<bool, Str> {
        let mut row = self.with_role(id, false)?;
        if !is_secret(&row.secrets.establishment, establishment) {
            return Ok(false);
        }
        (row.secrets.establishment, row.secrets.pending) = (SecretToken::default(), pending.clone());
        self.put(index, row, changes);
        Ok(true)
    }

    /// Promotes a peering's pending stream secret to the active one. Returns whether `pending` matched.
    pub fn promote(
        &mut self,
        index: u64,
        id: &str,
        pending: &SecretToken,
        remote: &Remote,
        changes: &mut ChangeSet,
    ) -> Result<bool, Str> {
        let mut row = self.with_role(id, false)?;
        if !is_secret(&row.secrets.pending, pending) {
            return Ok(false);
        }
        row.secrets.active = std::mem::take(&mut row.secrets.pending);
        Arc::make_mut(&mut row.peering).remote = remote.clone();
        self.put(index, row, changes);
        Ok(true)
    }

    /// Updates a peering in which this cluster is the dialer, unless it is terminated or being deleted.
    pub fn update_dialer(
        &mut self,
        index: u64,
        id: &str,
        changes: &mut ChangeSet,
        update: impl FnOnce(&mut PeeringRow),
    ) -> Result<(), Str> {
        let mut row = self.with_role(id, true)?;
        update(&mut row);
        self.put(index, row, changes);
        Ok(())
    }

    /// Stores a peer's trust bundle, and returns whether the bundle took effect.
    ///
    /// Proxies keep one set of roots per trust domain, so peerings that share a domain must agree on the roots: otherwise one peer could
    /// vouch for another's identities. New roots are therefore staged until all peers in the domain have sent the same roots.
    pub fn set_bundle(
        &mut self,
        index: u64,
        id: &str,
        given: &TrustBundle,
        changes: &mut ChangeSet,
    ) -> Result<bool, Str> {
        let mut row = PeeringRow::clone(self.live(id)?);
        let bundle = Arc::new(TrustBundle {
            peer: row.peering.name.clone(),
            partition: row.peering.partition.clone(),
            trust_domain: fold(&given.trust_domain),
            root_pems: given.root_pems.clone(),
            exported_partition: Str::new(Tenancy::new(&given.exported_partition, "").partition()),
            index: row.bundle.as_ref().map_or(RaftIndex { create: index, modify: index }, |old| old.index),
            unknown: given.unknown.clone(),
        });
        let has_domain =
            |row: &PeeringRow| row.bundle.as_ref().is_some_and(|b| b.trust_domain == bundle.trust_domain);
        let agrees =
            |other: &Option<Arc<TrustBundle>>| other.as_ref().is_some_and(|b| same_roots(b, &bundle));
        let others = self.in_partition(&row.peering.partition).filter(|other| other.peering.id != id);
        let differing: Vec<_> = others.filter(|r| has_domain(r) && !agrees(&r.bundle)).cloned().collect();
        if let Some(other) = differing.first().filter(|_| !has_domain(&row)) {
            let (domain, other) = (bundle.trust_domain.as_str(), other.peering.name.as_str());
            return Err(
                format!("trust domain {domain:?} belongs to peer {other:?}, with other CA roots").into()
            );
        }
        let unanimous = differing.iter().all(|other| agrees(&other.staged));
        row.staged = Some(bundle);
        if !unanimous {
            self.put(index, row, changes);
            return Ok(false);
        }
        for mut row in differing.into_iter().map(Arc::unwrap_or_clone).chain([row]) {
            row.bundle = row.staged.take();
            let roots = row.bundle.iter().flat_map(|bundle| &bundle.root_pems);
            Arc::make_mut(&mut row.peering).peer_ca_pems = roots.cloned().collect();
            self.put(index, row, changes);
        }
        Ok(true)
    }

    pub fn set_names(
        &mut self,
        index: u64,
        id: &str,
        names: &[(Str, Str)],
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        let row = PeeringRow { names: names.to_vec(), ..PeeringRow::clone(self.live(id)?) };
        self.put(index, row, changes);
        Ok(())
    }

    pub fn terminate(&mut self, index: u64, id: &str, changes: &mut ChangeSet) -> Result<(), Str> {
        let peering = Peering { state: PeeringState::Terminated, ..Peering::clone(&self.live(id)?.peering) };
        self.put(index, PeeringRow { peering: Arc::new(peering), ..PeeringRow::default() }, changes);
        Ok(())
    }

    /// Marks a peering for deletion. Its secrets are kept, so that the peer can still be notified.
    pub fn mark_deleted(
        &mut self,
        index: u64,
        now_ms: u64,
        partition: &str,
        name: &str,
        changes: &mut ChangeSet,
    ) {
        let Some(row) = self.named(partition, name) else { return };
        let deleted_at_ms = row.peering.deleted_at_ms.or(Some(now_ms));
        let peering =
            Peering { state: PeeringState::Deleting, deleted_at_ms, ..Peering::clone(&row.peering) };
        let row =
            PeeringRow { peering: Arc::new(peering), secrets: row.secrets.clone(), ..PeeringRow::default() };
        self.put(index, row, changes);
    }

    /// Removes a row that [`Self::mark_deleted`] has emptied.
    pub fn remove(&mut self, index: u64, id: &str, changes: &mut ChangeSet) {
        if let Some(key) = self.by_id.remove(id) {
            self.rows.remove(&key);
            self.index.rows = index;
            changes.touch(TableTopic::Peerings);
        }
    }

    /// Whether no peering was ever stored.
    pub fn is_untouched(&self) -> bool {
        self.index == PeeringIndexes::default()
    }

    /// Adds the table to a snapshot.
    pub fn save(&self, parts: &mut Parts) {
        if !self.is_untouched() {
            parts.head(Record::PeeringTable(self.index));
            parts.rows(&self.rows, |_, row| Record::Peering(row.clone()));
        }
    }

    /// Inserts a row without advancing any Raft index.
    pub fn restore(&mut self, row: Arc<PeeringRow>) {
        let key = key(&row.peering.partition, &row.peering.name);
        self.by_id.insert(row.peering.id.clone(), key.clone());
        self.rows.insert(key, row);
    }
}
