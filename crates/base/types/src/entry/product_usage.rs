//! The `product-usage` config entry, which is stored for Consul's tools and has no effect.
#![allow(missing_docs, reason = "fields are those of the public API, whose reference explains them")]

use super::fields::record;
use crate::names::Str;

record!(
    /// How Consul delivers usage reports.
    UsageReporting {
        mode: Str = "Mode" omit,
    }
);
record!(
    /// Whether Consul reports usage to its vendor.
    ProductUsage {
        enabled: bool = "Enabled" keep,
        reporting: Option<UsageReporting> = "Reporting" omit,
    }
);
