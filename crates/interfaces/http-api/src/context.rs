//! One request, as handlers see it.

use crate::{HttpConfig, error::HttpError, params::Params, port::AgentPort, reply::Reply, shared::Shared};
use acl::{Caller, Level, Permission, Resource};
use http::{HeaderMap, HeaderName, Method, header, header::AsHeaderName, request::Parts};
use std::{net::IpAddr, sync::Arc, time::Duration};
use types::{SecretToken, Str, Tenancy};

/// Says that the caller may not see all that there is.
const FILTERED: &str = "x-consul-results-filtered-by-acls";

/// Names that each request is searched for.
static TOKEN: HeaderName = HeaderName::from_static("x-consul-token");
static PARTITION: HeaderName = HeaderName::from_static("x-consul-partition");
static NAMESPACE: HeaderName = HeaderName::from_static("x-consul-namespace");

/// So many headers are few.
const FEW: usize = 12;

/// How long servers may take over what is said beside an answer. While they are away nobody waits twice.
pub(crate) const ASIDE_MAX: Duration = Duration::from_secs(1);

/// One request, as handlers see it.
pub(crate) struct Ctx<'a> {
    pub(crate) server: &'a Arc<Shared>,
    pub(crate) config: &'a HttpConfig,
    pub(crate) method: &'a Method,
    /// What follows the route's prefix, percent-decoded; `""` for exact routes.
    pub(crate) tail: &'a str,
    pub(crate) params: Params<'a>,
    pub(crate) headers: &'a HeaderMap,
    /// `None` on a unix socket.
    pub(crate) peer: Option<IpAddr>,
    /// Who asks, where this agent decides; `None` means that everybody may.
    pub(crate) caller: Option<Caller>,
    own_token: SecretToken,
    tenancy: Tenancy,
}

impl<'a> Ctx<'a> {
    /// A request of which nobody knows yet who sent it.
    pub(crate) fn new(
        server: &'a Arc<Shared>,
        config: &'a HttpConfig,
        parts: &'a Parts,
        peer: Option<IpAddr>,
        tail: &'a str,
        params: Params<'a>,
    ) -> Self {
        let (method, headers) = (&parts.method, &parts.headers);
        let (own_token, tenancy) = Default::default();
        let mut ctx =
            Self { server, config, method, tail, params, headers, peer, caller: None, own_token, tenancy };
        ctx.own_token = ctx.find_token();
        ctx.inherit(&Tenancy::default());
        ctx
    }

    /// Lets the token supply the partition and namespace that the request leaves out.
    pub(crate) fn inherit(&mut self, token_tenancy: &Tenancy) {
        self.tenancy = self.find_tenancy(token_tenancy);
    }
}

impl Ctx<'_> {
    /// The agent's own parts.
    pub(crate) fn agent(&self) -> &dyn AgentPort {
        &*self.server.agent
    }

    /// Whether the caller may do something with one thing.
    pub(crate) fn may(&self, resource: Resource, level: Level, tenancy: &Tenancy, name: &str) -> bool {
        self.caller.as_ref().is_none_or(|caller| caller.may(resource, level, tenancy, name))
    }

    /// Refuses a caller who may not do something with one thing.
    pub(crate) fn require(
        &self,
        resource: Resource,
        level: Level,
        tenancy: &Tenancy,
        name: &str,
    ) -> Result<(), HttpError> {
        match &self.caller {
            Some(caller) => Ok(caller.require(&Permission::named(resource, level, tenancy, name))?),
            None => Ok(()),
        }
    }

    /// An answer that says that something was left out of it, if it was and the caller has a token.
    pub(crate) fn filtered(&self, dropped: bool, reply: Reply) -> Reply {
        if dropped && !self.own_token.is_empty() { reply.with(FILTERED, "true") } else { reply }
    }

    /// The token that the request has, or that the agent gives it.
    pub(crate) fn token(&self) -> SecretToken {
        if self.own_token.is_empty() { self.agent().default_token() } else { self.own_token() }
    }

    /// The token that the request has: parameter, header, bearer.
    pub(crate) fn own_token(&self) -> SecretToken {
        self.own_token.clone()
    }

    fn find_token(&self) -> SecretToken {
        let parameter = self.params.get("token");
        if !parameter.is_empty() {
            return SecretToken::new(parameter);
        }
        if let Some(t) = self.common(&TOKEN).filter(|t| !t.is_empty()) {
            return SecretToken::new(t);
        }
        match self.common(&header::AUTHORIZATION).map(str::trim) {
            Some(v) => match v.split_once(char::is_whitespace) {
                Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
                    SecretToken::new(token.trim())
                }
                _ => SecretToken::default(),
            },
            None => SecretToken::default(),
        }
    }

    /// A header as text.
    pub(crate) fn header(&self, name: impl AsHeaderName) -> Option<&str> {
        self.headers.get(name).and_then(|v| v.to_str().ok())
    }

    /// A header that each request is searched for. Most have a few headers: to look at each is quicker than to hash a name.
    fn common(&self, name: &HeaderName) -> Option<&str> {
        if self.headers.len() > FEW {
            return self.header(name);
        }
        self.headers.iter().find(|(n, _)| *n == name).and_then(|(_, v)| v.to_str().ok())
    }

    /// Whether it is about an owner that there always is.
    pub(crate) fn is_default_tenancy(&self) -> bool {
        self.config.is_implicit_tenancy(&self.tenancy)
    }

    /// Whether the request names all namespaces, with `*`.
    pub(crate) fn all_namespaces(&self) -> bool {
        self.tenancy.namespace() == types::names::ANY
    }

    /// Whether the request says which partition it is about.
    pub(crate) fn names_partition(&self) -> bool {
        let given = ["partition", "ap"].iter().any(|name| !self.params.get(name).is_empty());
        given || self.common(&PARTITION).is_some_and(|name| !name.is_empty())
    }

    /// Whether the request says which partition or namespace it is about.
    pub(crate) fn names_tenancy(&self) -> bool {
        self.names_namespace() || self.names_partition()
    }

    /// Whether the request says which namespace it is about.
    pub(crate) fn names_namespace(&self) -> bool {
        let given = ["ns", "namespace"].iter().any(|name| !self.params.get(name).is_empty());
        given || self.common(&NAMESPACE).is_some_and(|name| !name.is_empty())
    }

    /// Partition and namespace: parameters, then headers, then the token's, then the agent's.
    pub(crate) fn tenancy(&self) -> Tenancy {
        self.tenancy.clone()
    }

    fn find_tenancy(&self, token_tenancy: &Tenancy) -> Tenancy {
        let pick = |names: [&str; 2], header: &HeaderName| -> &str {
            names
                .iter()
                .map(|n| self.params.get(n))
                .find(|v| !v.is_empty())
                .or_else(|| self.common(header))
                .unwrap_or("")
        };
        let (partition, namespace) =
            (pick(["partition", "ap"], &PARTITION), pick(["ns", "namespace"], &NAMESPACE));
        rpc::request_tenancy(&self.config.tenancy, token_tenancy, partition, namespace)
    }

    /// Datacenter that the caller names; `None` is the agent's own.
    pub(crate) fn datacenter(&self) -> Option<Str> {
        let long = self.params.get("datacenter");
        let dc = if long.is_empty() { self.params.get("dc") } else { long };
        if dc.is_empty() || dc.eq_ignore_ascii_case(&self.config.datacenter) {
            None
        } else {
            Some(types::names::fold(dc))
        }
    }

    /// The rest of the path, which must not be empty.
    pub(crate) fn required_tail(&self, missing: &'static str) -> Result<&str, HttpError> {
        if self.tail.is_empty() { Err(HttpError::bad_request(missing)) } else { Ok(self.tail) }
    }

    /// A boolean parameter in any of the spellings of `strconv`.
    pub(crate) fn bool_param(&self, name: &str) -> Option<bool> {
        parse_bool(self.params.get(name))
    }

    /// A flag that, unlike Consul's, is off with the value `false`.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, HttpError> {
        match self.params.get(name) {
            "" => Ok(self.params.has(name)),
            value => parse_bool(value)
                .ok_or_else(|| HttpError::bad_request(format!("Invalid {name}: expected true or false"))),
        }
    }
}

/// The spellings of a boolean.
pub(crate) fn parse_bool(s: &str) -> Option<bool> {
    match s {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}
