//! References to services in gateways and intentions.

use super::{Field, Origin, Reading, Shape, Sink, Value, value::is_field};
use crate::names::{Str, Tenancy};
use std::{fmt, ops::Deref};

/// A service name with an optional namespace and partition.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ServiceRef {
    /// The name.
    pub name: Str,
    /// Namespace; `""` means the referring entry's namespace.
    pub namespace: Str,
    /// Partition; `""` means the referring entry's partition.
    pub partition: Str,
}

impl ServiceRef {
    /// Returns the service's tenancy. `from` is the tenancy of the referring entry.
    pub fn owner(&self, from: &Tenancy) -> Tenancy {
        from.named(&self.partition, &self.namespace)
    }

    /// Whether the reference has an explicit tenancy, which the first release does not support.
    pub fn has_explicit_tenancy(&self) -> bool {
        !(self.namespace.is_empty() && self.partition.is_empty())
    }

    /// Returns a reference to `name` in the same tenancy.
    #[must_use]
    pub fn named(&self, name: Str) -> Self {
        Self { name, ..self.clone() }
    }

    pub(in crate::entry) fn show_fields(&self, out: &mut dyn Sink) {
        for (key, text) in
            [("Name", &self.name), ("Namespace", &self.namespace), ("Partition", &self.partition)]
        {
            if !text.is_empty() {
                out.key(key);
                text.show(out);
            }
        }
    }

    /// Decodes the field named `key`. Returns `false` if there is no such field.
    pub(in crate::entry) fn read_field(
        &mut self,
        key: &str,
        from: &serde_json::Value,
        cx: &mut Reading<'_>,
    ) -> bool {
        let fields = [
            ("Name", &mut self.name),
            ("Namespace", &mut self.namespace),
            ("Partition", &mut self.partition),
        ];
        for (name, field) in fields {
            if is_field(key, name, &[]) {
                if !from.is_null() {
                    cx.within(name.to_owned(), |cx| field.read(from, cx));
                }
                return true;
            }
        }
        false
    }
}

impl Value for ServiceRef {
    fn shape() -> Shape {
        let record = "ServiceRef";
        let field = |name| Field { record, name, aliases: &[], shape: Shape::Text, origin: Origin::Consul };
        Shape::Record(record, ["Name", "Namespace", "Partition"].map(field).into())
    }
    fn is_zero(&self) -> bool {
        false
    }
    fn sample() -> Self {
        Self { name: Str::sample(), namespace: Str::sample(), partition: Str::sample() }
    }
    fn show(&self, out: &mut dyn Sink) {
        out.begin_object();
        self.show_fields(out);
        out.end_object();
    }
    fn read(&mut self, from: &serde_json::Value, cx: &mut Reading<'_>) {
        super::value::read_record(from, cx, &mut |k, v, cx| self.read_field(k, v, cx));
    }
}
impl Deref for ServiceRef {
    type Target = Str;
    fn deref(&self) -> &Str {
        &self.name
    }
}
/// `name`, `namespace/name` or `partition/namespace/name`.
impl fmt::Display for ServiceRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.partition.is_empty() {
            write!(f, "{}/", self.partition)?;
        }
        if self.has_explicit_tenancy() {
            let namespace = if self.namespace.is_empty() { "default" } else { &self.namespace };
            write!(f, "{namespace}/")?;
        }
        f.write_str(&self.name)
    }
}
impl From<Str> for ServiceRef {
    fn from(name: Str) -> Self {
        Self { name, ..Self::default() }
    }
}
impl From<&str> for ServiceRef {
    fn from(name: &str) -> Self {
        Self::from(Str::new(name))
    }
}
impl PartialEq<str> for ServiceRef {
    fn eq(&self, name: &str) -> bool {
        self.name == name
    }
}
impl PartialEq<&str> for ServiceRef {
    fn eq(&self, name: &&str) -> bool {
        self.name == *name
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn owners_are_stored_beside_names() {
        for (namespace, partition) in
            [("", ""), ("shop", ""), ("", "far"), ("*", "far"), ("default", "default")]
        {
            let service =
                ServiceRef { name: "web".into(), namespace: namespace.into(), partition: partition.into() };
            let bytes = codec::encode(&service).unwrap();
            assert_eq!(codec::decode::<ServiceRef>(&bytes).unwrap(), service);
            let plain = codec::encode(&Str::new("web")).unwrap();
            assert_eq!(bytes == plain, !service.has_explicit_tenancy(), "{service:?}");
        }
    }
}
