//! A server's request rate limits: `control-plane-request-limit` per source address and per token, and `rate-limit` for all clients.
#![allow(missing_docs, reason = "fields are those of the public API, whose reference explains them")]

use super::{Decimal, fields::record};
use crate::names::Str;

record!(
    /// Rate limits in requests per second. 0 means unset (Consul's clients send 0 for an unset field), and -1 means unlimited.
    RequestRates {
        read_rate: Decimal = "ReadRate" | "read_rate" keep,
        write_rate: Decimal = "WriteRate" | "write_rate" keep,
    }
);
record!(
    /// Rate limit overrides for a specific token.
    TokenOverride {
        accessor: Str = "AccessorID" | "accessor_id" keep,
        rates: RequestRates = "" flat,
    }
);
record!(
    /// Per-token rate limits.
    TokenLimits {
        rates: RequestRates = "" flat,
        overrides: Vec<TokenOverride> = "Overrides" omit,
    }
);

record!(
    /// Requests per second that each server accepts from all clients together. An unset rate is unlimited, and 0 admits nothing.
    ServerRates {
        read_rate: Option<Decimal> = "ReadRate" | "read_rate" keep,
        write_rate: Option<Decimal> = "WriteRate" | "write_rate" keep,
        /// The rates apply, in place of `limits.request_limits`, only if this is set.
        priority: bool = "Priority" keep,
        exclude_endpoints: Vec<Str> = "ExcludeEndpoints" | "exclude_endpoints" keep,
    }
);
record!(
    /// The `rate-limit` entry.
    RateLimit {
        config: Option<ServerRates> = "Config" omit,
    }
);

macro_rules! areas {
    ($($area:ident $field:ident = $name:literal $(| $alias:literal)*,)*) => {
        record!(
            /// Rate limits per source address (overall and per API area) and per token.
            RequestLimit {
                mode: Str = "Mode" keep,
                rates: RequestRates = "" flat,
                $($field: Option<RequestRates> = $name $(| $alias)* omit,)*
            } added {
                tokens: Option<TokenLimits> = "Tokens" praetor => packed(1),
            }
        );

        /// A group of API endpoints that can have its own rate limits.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum RequestArea { $(#[doc = concat!("The block `", $name, "`.")] $area),* }

        impl RequestArea {
            /// All areas.
            pub const ALL: &'static [Self] = &[$(Self::$area),*];
            /// Returns the name of the area's block in the entry.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$area => $name),* }
            }
        }

        impl RequestLimit {
            /// The rate limits configured for an API area, if any.
            pub fn block(&self, area: RequestArea) -> Option<&RequestRates> {
                match area { $(RequestArea::$area => self.$field.as_ref()),* }
            }
        }
    };
}

areas! {
    Acl acl = "ACL",
    Catalog catalog = "Catalog",
    ConfigEntry config_entry = "ConfigEntry" | "config_entry",
    ConnectCa connect_ca = "ConnectCA" | "connect_ca",
    Coordinate coordinate = "Coordinate",
    DiscoveryChain discovery_chain = "DiscoveryChain" | "discovery_chain",
    ServerDiscovery server_discovery = "ServerDiscovery" | "server_discovery",
    Health health = "Health",
    Intention intention = "Intention",
    Kv kv = "KV",
    Tenancy tenancy = "Tenancy",
    PreparedQuery prepared_query = "PreparedQuery" | "prepared_query",
    Session session = "Session",
    Txn txn = "Txn",
    AutoConfig auto_config = "AutoConfig" | "auto_config",
    FederationState federation_state = "FederationState" | "federation_state",
    Internal internal = "Internal",
    PeerStream peer_stream = "PeerStream" | "peer_stream",
    Peering peering = "Peering",
    DataPlane data_plane = "DataPlane" | "data_plane",
    Dns dns = "DNS",
    Subscribe subscribe = "Subscribe",
    Resource resource = "Resource",
}

impl RequestArea {
    /// The name under which `ExcludeEndpoints` exempts the area's reads or writes, such as `KV.Read`.
    pub fn method(self, writes: bool) -> String {
        format!("{}.{}", self.as_str(), if writes { "Write" } else { "Read" })
    }

    /// The groups of requests that a `rate-limit` entry counts, as areas and whether they write.
    pub fn limited() -> impl Iterator<Item = (Self, bool)> {
        let uncounted = [
            Self::AutoConfig,
            Self::Dns,
            Self::FederationState,
            Self::PeerStream,
            Self::Resource,
            Self::Subscribe,
        ];
        let only_read = [Self::Health, Self::DiscoveryChain, Self::ServerDiscovery, Self::DataPlane];
        let areas = Self::ALL.iter().filter(move |area| !uncounted.contains(area));
        let groups = areas.flat_map(|area| [(*area, false), (*area, true)]);
        groups.filter(move |(area, writes)| !(*writes && only_read.contains(area)))
    }

    /// The group of [`Self::limited`] whose [method](Self::method) is `name`.
    pub fn of_method(name: &str) -> Option<(Self, bool)> {
        Self::limited().find(|(area, writes)| area.method(*writes) == name)
    }
}

impl RequestRates {
    /// The rate that means unlimited.
    pub const UNLIMITED: Decimal = Decimal(-Decimal::ONE.0);

    /// The write rate or the read rate, if it is set.
    pub fn get(&self, writes: bool) -> Option<Decimal> {
        Some(if writes { self.write_rate } else { self.read_rate }).filter(|rate| rate.0 != 0)
    }
}

impl RequestLimit {
    /// The mode that refuses requests above a rate.
    pub const ENFORCING: &'static str = "enforcing";
    /// The mode that only logs and counts requests above a rate.
    pub const PERMISSIVE: &'static str = "permissive";
    /// The mode in which the entry has no effect.
    pub const DISABLED: &'static str = "disabled";
}
