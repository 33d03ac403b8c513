//! The sequence of records, and how `snapshot inspect` and `snapshot decode` show them.

use crate::{
    Error, Result, config_entry, damaged, peering,
    value::{self, Value},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value as Json, json};
use std::{
    borrow::Cow,
    io::{self, BufRead},
};

macro_rules! kinds {
    ($($number:literal $name:ident,)*) => {
        /// A record's type, by the name that Consul's commands show.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[allow(clippy::upper_case_acronyms, reason = "the names are shown")]
        pub(crate) enum Kind {
            $($name,)*
            Unknown(u8),
        }

        impl Kind {
            fn of(number: u8) -> Self {
                match number {
                    $($number => Self::$name,)*
                    other => Self::Unknown(other),
                }
            }

            pub(crate) fn name(self) -> Cow<'static, str> {
                match self {
                    $(Self::$name => stringify!($name).into(),)*
                    Self::Unknown(number) => format!("Unknown({number})").into(),
                }
            }
        }
    };
}

kinds! {
    0 Register,
    2 KVS,
    3 Session,
    5 Tombstone,
    6 CoordinateBatchUpdate,
    7 PreparedQuery,
    9 Autopilot,
    12 Intention,
    13 ConnectCA,
    14 ConnectCAProviderState,
    15 ConnectCAConfig,
    16 Index,
    17 ACLToken,
    19 ACLPolicy,
    22 ConfigEntry,
    23 ACLRole,
    25 ACLBindingRule,
    27 ACLAuthMethod,
    29 ChunkingState,
    30 FederationState,
    31 SystemMetadata,
    32 ServiceVirtualIP,
    33 FreeVirtualIP,
    35 Peering,
    38 PeeringTrustBundle,
    40 PeeringSecret,
    42 Resource,
}

/// Whether Consul wrote the state, detected by a leading MessagePack map. Does not consume any input.
///
/// # Errors
/// The input cannot be read.
pub fn is_consul(state: &mut (impl BufRead + ?Sized)) -> io::Result<bool> {
    Ok(state
        .fill_buf()?
        .first()
        .is_some_and(|byte| matches!(rmp::Marker::from_u8(*byte), rmp::Marker::FixMap(_))))
}

/// Passes the type, value and size of each record to the callback. Returns the header's index.
pub(crate) fn read(
    mut input: &mut dyn BufRead,
    each: &mut dyn FnMut(Kind, Value, u64) -> Result<()>,
) -> Result<u64> {
    let within = |place: &str, error| match error {
        Error::Damaged(why) => damaged(format!("{place}: {why}")),
        other => other,
    };
    let (header, mut uncounted) = value::read(&mut input).map_err(|e| within("its header", e))?;
    if header.get("LastIndex").is_nil() {
        return Err(damaged("its header has no LastIndex"));
    }
    let mut records = 0u64;
    while let Some(number) = input.fill_buf().map_err(Error::Read)?.first() {
        let kind = Kind::of(*number);
        input.consume(1);
        records += 1;
        // As in Consul, the header's size is added to the first record's.
        value::read(&mut input)
            .and_then(|(value, bytes)| each(kind, value, 1 + bytes + std::mem::take(&mut uncounted)))
            .map_err(|e| within(&format!("record {records} ({})", kind.name()), e))?;
    }
    value::checked_index(header.int("LastIndex")?)
}

/// A record, as `snapshot inspect` and `snapshot decode` show it.
pub struct RawRecord {
    /// The record's size in bytes.
    pub bytes: u64,
    kind: Kind,
    value: Value,
}

impl RawRecord {
    /// Returns Consul's name for the record type.
    pub fn kind(&self) -> Cow<'static, str> {
        self.kind.name()
    }

    /// Returns the key, if the record is a KV entry.
    pub fn key(&self) -> Option<Cow<'_, str>> {
        (self.kind == Kind::KVS).then(|| String::from_utf8_lossy(self.value.bytes("Key").unwrap_or_default()))
    }

    /// The record in JSON. The CA's private keys and credentials, and peering secrets, are left out.
    pub fn data(&self) -> Json {
        self.try_data().unwrap_or_else(|error| json!({ "Error": error.to_string() }))
    }

    fn try_data(&self) -> Result<Json> {
        let mut value = self.value.clone();
        let (key, shown) = match self.kind {
            Kind::KVS | Kind::Tombstone if !value.get("Value").is_nil() => {
                ("Value", json!(STANDARD.encode(value.take("Value").as_bytes("Value")?)))
            }
            Kind::ServiceVirtualIP | Kind::FreeVirtualIP => {
                ("IP", json!(std::net::Ipv4Addr::from(crate::rows::ip_offset(&value)?)))
            }
            Kind::ConnectCA => ("SigningKey", json!("")),
            Kind::ConnectCAProviderState => ("PrivateKey", json!("")),
            Kind::ConnectCAConfig => {
                let mut config = value.get("Config").json();
                if let Some(config) = config.as_object_mut() {
                    let is_secret = |key: &str| ["privatekey", "token", "authmethod"].contains(&key);
                    config.retain(|key, _| !is_secret(&key.replace('_', "").to_lowercase()));
                }
                ("Config", config)
            }
            Kind::ConfigEntry => {
                let (kind, entry) = config_entry::unwrap(&value)?;
                return Ok(json!({ "Entry": with(entry.json(), "Kind", json!(kind)) }));
            }
            Kind::Peering | Kind::PeeringTrustBundle | Kind::PeeringSecret | Kind::Resource => {
                return peering::show(self.kind, &value);
            }
            _ => return Ok(value.json()),
        };
        Ok(with(value.json(), key, shown))
    }
}

pub(crate) fn with(mut object: Json, key: &str, value: Json) -> Json {
    if let Some(fields) = object.as_object_mut() {
        fields.insert(key.to_owned(), value);
    }
    object
}

/// Calls `each` for every record of a state.
///
/// # Errors
/// The input is corrupt or unreadable. Records visited before the error remain valid.
pub fn walk(mut input: impl BufRead, mut each: impl FnMut(&RawRecord)) -> Result<()> {
    let walked = read(&mut input, &mut |kind, value, bytes| {
        each(&RawRecord { bytes, kind, value });
        Ok(())
    });
    walked.map(|_index| ())
}
