//! In formats 1 to 3, a reference to another object stores the partition and namespace inside the object's name, separated by NUL. No real
//! name contains NUL, so the reference matches nothing on an agent that does not know this encoding.

use crate::{
    Str,
    codec::{self, CodecError, Packed},
    entry::{IntentionSource, ResourceReference, ServiceRef},
    prepared::{FailoverTarget, QueryService},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const SEPARATOR: char = '\0';
/// A placeholder peer name for intention sources that allow a sameness group. Agents of formats 1 and 2 ignore the group, and would allow
/// the local service of the same name. With this peer name, the source matches nothing on those agents. Sources that only restrict access
/// do not need it.
const GROUP_PEER: &str = "\0";

fn join(partition: &str, namespace: &str, name: &str) -> Option<Str> {
    let is_plain = partition.is_empty() && namespace.is_empty();
    (!is_plain).then(|| format!("{partition}{SEPARATOR}{namespace}{SEPARATOR}{name}").into())
}

/// Splits a packed reference into partition, namespace and name.
fn split(text: &Str) -> (Str, Str, Str) {
    let mut parts = text.splitn(3, SEPARATOR);
    match (parts.next(), parts.next(), parts.next()) {
        (Some(partition), Some(namespace), Some(name)) if !(partition.is_empty() && namespace.is_empty()) => {
            (Str::new(partition), Str::new(namespace), Str::new(name))
        }
        _ => (Str::default(), Str::default(), text.clone()),
    }
}

macro_rules! packed_in {
    ($record:ty, $name:ident) => {
        impl Packed for $record {
            fn packed(&self) -> Option<Self> {
                Some(Self { $name: join(&self.partition, &self.namespace, &self.$name)?, ..self.clone() })
            }
            fn unpack(&mut self) -> Result<(), CodecError> {
                (self.partition, self.namespace, self.$name) = split(&self.$name);
                Ok(())
            }
        }
    };
}
packed_in!(ResourceReference, name);
packed_in!(QueryService, peer);
packed_in!(FailoverTarget, peer);

impl Packed for IntentionSource {
    fn packed(&self) -> Option<Self> {
        let name = join(&self.partition, &self.namespace, &self.name);
        let allows_group = self.peer.is_empty() && !self.sameness_group.is_empty() && self.action == "allow";
        (name.is_some() || allows_group).then(|| Self {
            name: name.unwrap_or_else(|| self.name.clone()),
            peer: if allows_group { Str::new_static(GROUP_PEER) } else { self.peer.clone() },
            ..self.clone()
        })
    }

    fn unpack(&mut self) -> Result<(), CodecError> {
        (self.partition, self.namespace, self.name) = split(&self.name);
        if self.peer == GROUP_PEER && !self.sameness_group.is_empty() {
            self.peer = Str::default();
        }
        Ok(())
    }
}

/// Formats 1 to 3 join the partition, namespace and name into one string. Later formats encode them separately.
impl Serialize for ServiceRef {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Self { name, namespace, partition } = self;
        if codec::is_tagged() {
            return (partition, namespace, name).serialize(to);
        }
        join(partition, namespace, name).as_ref().unwrap_or(name).serialize(to)
    }
}

impl<'de> Deserialize<'de> for ServiceRef {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (partition, namespace, name) = if codec::is_tagged() {
            Deserialize::deserialize(from)?
        } else {
            split(&Str::deserialize(from)?)
        };
        Ok(Self { name, namespace, partition })
    }
}
