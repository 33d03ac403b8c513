//! Converts the state in a Consul snapshot, record by record.
//!
//! Keys, catalog rows, sessions, queries and config entries are written as they are read. ACL objects, the CA and peerings refer to
//! records that come later, and are written at the end.

use crate::{
    Result,
    access::Access,
    ca::Ca,
    config_entry::{self, LegacyIntentions},
    loss::{Loss, Losses},
    nodes::Nodes,
    peering::{self, Peerings},
    records::{self, Kind},
    rows,
    value::{Value, checked_index},
};
use catalog::snapshot::{Builder, Head, Row};
use std::io::{BufRead, Write};
use types::{
    Tenancy,
    acl::{AuthMethod, BindingRule},
    record::RaftIndex,
};

/// The lowest record type used by Consul Enterprise.
const FIRST_ENTERPRISE_TYPE: u8 = 64;

/// Validates an auth method and its binding rules for Praetor.
pub type CheckAuthMethod = fn(&AuthMethod, &[BindingRule]) -> std::result::Result<(), String>;

/// The result of [`convert`].
#[derive(Debug)]
pub struct Converted {
    /// The records that could not be converted and are missing from the output.
    pub losses: Vec<Loss>,
    head: Head,
}

impl Converted {
    /// Returns the snapshot header to prepend to the converted records. `index` is the `Index` in the archive's metadata.
    ///
    /// # Errors
    /// The index is too high.
    pub fn head(&self, index: u64) -> Result<Vec<u8>> {
        Ok(self.head.encode(checked_index(index)?))
    }
}

/// The sink for converted rows and losses.
pub(crate) struct Output<'a> {
    builder: Builder<&'a mut dyn Write>,
    pub(crate) losses: Losses,
    /// The highest Raft index seen so far.
    index: u64,
}

impl Output<'_> {
    pub(crate) fn add(&mut self, row: Row) -> Result<()> {
        Ok(self.builder.add(row)?)
    }

    /// Reads a record's Raft indexes and tracks the maximum, so that writes after the restore get higher indexes.
    pub(crate) fn index_of(&mut self, record: &Value) -> Result<RaftIndex> {
        let RaftIndex { create, modify } = record.index()?;
        self.raft_index(create, modify)
    }

    pub(crate) fn raft_index(&mut self, create: u64, modify: u64) -> Result<RaftIndex> {
        self.index = checked_index(self.index.max(create).max(modify))?;
        // Raise an index of 0 to 1, because a check-and-set treats 0 as a missing row. Older Consul versions save no indexes for nodes.
        Ok(RaftIndex { create: create.max(1), modify: modify.max(1) })
    }
}

/// Conversion state for records that are written at the end or that depend on earlier records.
#[derive(Default)]
struct Pending {
    nodes: Nodes,
    access: Access,
    ca: Ca,
    intentions: LegacyIntentions,
    peerings: Peerings,
}

/// Converts Consul's state to Praetor's snapshot format and writes it to `out`. The caller must prepend the [head](Converted::head).
///
/// # Errors
/// The input is damaged, or reading or writing fails.
pub fn convert(mut input: impl BufRead, out: &mut dyn Write, check: CheckAuthMethod) -> Result<Converted> {
    convert_dyn(&mut input, out, check)
}

fn convert_dyn(input: &mut dyn BufRead, out: &mut dyn Write, check: CheckAuthMethod) -> Result<Converted> {
    let mut out = Output { builder: Builder::new(out), losses: Losses::default(), index: 1 };
    let mut pending = Pending::default();
    let last = records::read(input, &mut |kind, record, _bytes| pending.record(kind, record, &mut out))?;
    pending.access.finish(check, &mut out)?;
    pending.ca.finish(&mut out)?;
    pending.intentions.finish(&mut out)?;
    pending.peerings.finish(&mut out)?;
    Ok(Converted { head: out.builder.finish(out.index.max(last))?, losses: out.losses.into_list() })
}

impl Pending {
    fn record(&mut self, kind: Kind, record: Value, out: &mut Output<'_>) -> Result<()> {
        match kind {
            Kind::ServiceVirtualIP => rows::virtual_ip(&record, out),
            Kind::Register => self.nodes.register(record, out),
            Kind::CoordinateBatchUpdate => rows::coordinates(&record, out),
            Kind::Session => rows::session(&record, out),
            Kind::KVS => rows::key(record, out),
            Kind::PreparedQuery => rows::prepared_query(&record, out),
            Kind::Autopilot => rows::autopilot(&record, out),
            Kind::ACLToken => self.access.token(record, out),
            Kind::ACLPolicy => self.access.policy(record, out),
            Kind::ACLRole => self.access.role(&record, out),
            Kind::ACLAuthMethod => self.access.auth_method(&record, out),
            Kind::ACLBindingRule => self.access.binding_rule(&record, out),
            Kind::ConnectCA => self.ca.root(&record, out),
            Kind::ConnectCAProviderState => self.ca.key(&record),
            Kind::ConnectCAConfig => self.ca.config(&record, out),
            Kind::ConfigEntry => config_entry::entry(&record, out),
            Kind::Intention => self.intentions.add(&record, out),
            Kind::Peering => self.peerings.peering(&record, out),
            Kind::PeeringTrustBundle => self.peerings.bundle(&record, out),
            Kind::PeeringSecret => self.peerings.secrets(&record),
            Kind::Resource => peering::resource(&record, out),
            Kind::Index => self.index(&record, out),
            Kind::SystemMetadata => {
                self.intentions.migrated |=
                    record.text("Key")? == "intention-format" && record.text("Value")? == "config-entry";
                Ok(())
            }
            // Drop KV tombstones, but count their indexes towards the snapshot's highest index. That is enough to keep query indexes from
            // going backwards after the restore.
            Kind::Tombstone => out.index_of(&record).map(|_index| ()),
            // Safe to skip: free virtual IPs are recomputed, federation states are republished, and incomplete chunked writes were
            // never acknowledged.
            Kind::FreeVirtualIP | Kind::FederationState | Kind::ChunkingState => Ok(()),
            Kind::Unknown(number) => {
                let (kind, reason) = match number {
                    4 | 11 => ("Legacy ACL record", "the legacy ACL system is not supported".to_owned()),
                    FIRST_ENTERPRISE_TYPE.. => ("Enterprise record", format!("type {number} cannot be read")),
                    _ => ("Record", format!("type {number} is unknown")),
                };
                // Report the lost record by name, never by ID: the ID of a legacy token is its secret.
                let name = record.text("Name").ok().filter(|name| !name.is_empty());
                out.losses.add(kind, &Tenancy::default(), name.as_deref().unwrap_or("unnamed"), reason);
                Ok(())
            }
        }
    }

    /// Converts a row of Consul's `index` table. Most rows hold another table's last Raft index, but some hold other state.
    fn index(&mut self, record: &Value, out: &mut Output<'_>) -> Result<()> {
        let (key, value) = (record.text("Key")?, checked_index(record.int("Value")?)?);
        match key.as_str() {
            "acl-token-bootstrap" => out.add(Row::AclBootstrap(value))?,
            "connect-ca-builtin-serial" => {
                self.ca.saw_serial(value);
                return Ok(());
            }
            // Older Consul versions use this table's index as the CA's serial number.
            "connect-ca-builtin" => self.ca.saw_serial(value),
            _ => {}
        }
        out.raft_index(value, value).map(|_index| ())
    }
}
