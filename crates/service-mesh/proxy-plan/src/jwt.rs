//! Verification of JSON Web Tokens. Access rules decide whether a request needs a token.

use crate::{BackOff, Source};
use std::time::Duration;
use types::Str;

plans! {
    /// Where a JWT provider's verification keys come from.
    pub enum Keys {
        /// A key set that is available locally.
        Local(Source),
        /// A key set fetched from a JWKS server.
        Remote(RemoteKeys),
    }
}

sparse_plans! {
    /// The JWT authentication settings of a listener.
    pub struct Jwt {
        /// The lowercase names of headers that are set from tokens. Client-supplied values are removed even if no provider is usable.
        pub claim_headers: Vec<Str>,
        /// The usable providers.
        pub providers: Vec<Provider>,
        /// The provider groups. All of them run, in order.
        pub groups: Vec<ProviderGroup>,
    }

    /// A group of JWT providers that are tried in turn. Only the first that accepts a token applies.
    pub struct ProviderGroup {
        /// The provider names.
        pub providers: Vec<Str>,
        /// Whether to return 401 for a token that no provider accepts. A missing token is never rejected here.
        pub reject: bool,
    }

    /// A JWT provider: an issuer, its keys, and where requests carry its tokens.
    pub struct Provider {
        /// The name by which conditions refer to the provider.
        pub name: Str,
        /// The required issuer; empty accepts any.
        pub issuer: Str,
        /// The accepted audiences; empty accepts any.
        pub audiences: Vec<Str>,
        /// The verification keys.
        pub keys: Keys,
        /// Headers that carry a token, each with its value prefix. If no location is set, the defaults are `Authorization: Bearer`
        /// and the query parameter `access_token`.
        pub headers: Vec<(Str, Str)>,
        /// The names of the query parameters that may carry a JWT.
        pub parameters: Vec<Str>,
        /// The names of the cookies that may carry a JWT.
        pub cookies: Vec<Str>,
        /// Whether a verified token is forwarded to the upstream.
        pub forward: bool,
        /// The header that receives the JWT's payload as base64url, and whether that encoding is padded.
        pub payload_header: Option<(Str, bool)>,
        /// Claims to copy, each with its target header.
        pub claims_to_headers: Vec<(Str, Str)>,
        /// Tolerance for `exp` and `nbf`.
        pub clock_skew_seconds: Option<u32>,
        /// The size of the verified token cache. `None` disables it, and 0 means 100.
        pub cache_size: Option<u32>,
    }

    /// A JWKS server.
    pub struct RemoteKeys {
        /// The URL of the key set.
        pub uri: Str,
        /// The JWKS server's cluster.
        pub cluster: Str,
        /// The timeout of one fetch.
        pub timeout: Duration,
        /// How long fetched keys are cached.
        pub cache_duration: Option<Duration>,
        /// Whether Envoy starts the listener before the keys are fetched. The built-in proxy instead makes requests wait for the keys.
        pub fast_listener: bool,
        /// The number of retries after a failed fetch, and their backoff.
        pub retry: Option<(u32, Option<BackOff>)>,
    }
}

impl Default for Keys {
    fn default() -> Self {
        Self::Local(Source::Inline(Str::default()))
    }
}
