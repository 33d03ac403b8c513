//! Representations of a query result. The shape is part of the key of a cached response.

/// How a query result is rendered as an HTTP response.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Shape {
    /// The default representation.
    Plain,
    /// `NodeServices` as `{"Node":…,"Services":[…]}`.
    NodeList,
    /// The raw value of a key.
    KvRaw,
    /// Concatenated PEM certificates.
    Pem,
    /// The coordinates of one node, 404 when it has none.
    CoordinateNode {
        /// Whether a 404 response includes the query metadata headers, such as `X-Consul-Index`.
        tells: bool,
    },
    /// Federation states as a map from datacenter to gateways.
    Gateways,
    /// The result's single row as an object, or 404 if the result is empty.
    One,
    /// Like `One`, but a 404 response omits the query metadata headers, such as `X-Consul-Index`.
    OneOrSilence,
    /// Like `OneOrSilence`, but the response includes `Namespace` and `Partition` even if both are `default`.
    OneWithTenancy,
    /// One config entry.
    Entry {
        /// Whether to include `Partition` even if it is `default`.
        partition: bool,
        /// Whether to include `Namespace` even if it is `default`.
        namespace: bool,
    },
}
