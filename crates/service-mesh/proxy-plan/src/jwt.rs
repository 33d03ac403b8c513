//! Verification of JSON Web Tokens. Access rules decide whether a request needs one.

use crate::{BackOff, Source};
use std::time::Duration;
use types::Str;

plans! {
    /// The keys of a provider.
    pub enum Keys {
        /// A key set that the proxy has.
        Local(Source),
        /// One that it fetches.
        Remote(RemoteKeys),
    }
}

sparse_plans! {
    /// The providers of a listener.
    pub struct Jwt {
        /// The headers that are set from tokens, in lower case. A client's own are removed, also if no provider is usable.
        pub claim_headers: Vec<Str>,
        /// The usable providers.
        pub providers: Vec<Provider>,
        /// Each group runs, in order.
        pub groups: Vec<ProviderGroup>,
    }

    /// Providers of which only the first that accepts a token counts.
    pub struct ProviderGroup {
        /// Their names.
        pub providers: Vec<Str>,
        /// A token that none accepts is answered with 401. A missing one never is.
        pub reject: bool,
    }

    /// An issuer of tokens.
    pub struct Provider {
        /// The name by which conditions refer to its claims.
        pub name: Str,
        /// Empty accepts any.
        pub issuer: Str,
        /// A token needs one of them, if there are any.
        pub audiences: Vec<Str>,
        /// Its keys.
        pub keys: Keys,
        /// Headers with a token, each with the text before it. Without any location, these are `Authorization: Bearer` and the
        /// query parameter `access_token`.
        pub headers: Vec<(Str, Str)>,
        /// Query parameters with a token.
        pub parameters: Vec<Str>,
        /// Cookies with a token.
        pub cookies: Vec<Str>,
        /// A verified token stays in the request.
        pub forward: bool,
        /// The header that gets the payload in base64url, and whether that is padded.
        pub payload_header: Option<(Str, bool)>,
        /// Claims, each with the header that gets it.
        pub claims_to_headers: Vec<(Str, Str)>,
        /// Tolerance for `exp` and `nbf`.
        pub clock_skew_seconds: Option<u32>,
        /// Verified tokens to remember. `None` remembers none, and 0 a hundred.
        pub cache_size: Option<u32>,
    }

    /// A JWKS server.
    pub struct RemoteKeys {
        /// The URL of the key set.
        pub uri: Str,
        /// The cluster that leads there.
        pub cluster: Str,
        /// For one request.
        pub timeout: Duration,
        /// How long the keys are used.
        pub cache_duration: Option<Duration>,
        /// Envoy's listener starts before the keys arrive. In the built-in proxy, requests wait for them.
        pub fast_listener: bool,
        /// Further tries after a failure, and the pause before them.
        pub retry: Option<(u32, Option<BackOff>)>,
    }
}

impl Default for Keys {
    fn default() -> Self {
        Self::Local(Source::Inline(Str::default()))
    }
}
