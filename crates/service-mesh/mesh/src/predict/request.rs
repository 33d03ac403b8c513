//! A request of which only a part is known.

use crate::paths;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header::HOST};
use proxy_core::{
    admit,
    connection::Connection,
    format::{Facts, Record},
    head::Head,
    headers::Expanded,
    reply::Reply,
    rewrite, routing,
    target::{self, Target},
};
use proxy_plan::{
    Action, HeaderChanges, PathMatch, PathRewrite, Route, RouteMatch, Share,
    access::{self, Condition, Text},
};
use std::{collections::BTreeSet, net::IpAddr};
use types::entry::Mesh;

const FORWARDED_FOR: &str = "x-forwarded-for";

/// A property of a request that may be unknown.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[allow(missing_docs, reason = "self-explanatory")]
pub enum Fact {
    /// The address that trusted proxies report.
    ClientAddress,
    Host,
    /// The port of the application.
    Port,
    /// The address of the connection.
    SourceAddress,
    /// The request's JWT.
    Token,
    Headers,
    Query,
    Path,
}

/// The result of a condition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Match {
    /// Whether it holds for a request that has nothing but what is known.
    pub holds: bool,
    /// The unknown facts that can change that.
    pub depends_on: BTreeSet<Fact>,
}

impl Match {
    pub(super) fn new(holds: bool, depends_on: Option<Fact>) -> Self {
        Self { holds, depends_on: depends_on.into_iter().collect() }
    }

    /// Whether the condition certainly has this result.
    pub fn is(&self, result: bool) -> bool {
        self.holds == result && self.depends_on.is_empty()
    }

    /// Whether the condition holds, given that a request has only the headers and query parameters that are known.
    pub fn holds_as_given(&self) -> bool {
        self.holds && self.depends_on.iter().all(|fact| matches!(fact, Fact::Headers | Fact::Query))
    }

    /// Combines results, of which one that is certainly `decisive` decides: `false` for a conjunction, `true` for a disjunction.
    fn combine(decisive: bool, each: impl IntoIterator<Item = Self>) -> Self {
        let mut out = Self::new(!decisive, None);
        for one in each {
            if one.is(decisive) {
                return one;
            }
            out.holds = if one.holds == decisive { decisive } else { out.holds };
            out.depends_on.extend(one.depends_on);
        }
        out
    }
}

/// A proxy answers the request itself, with this status.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a proxy answers it with status {0}")]
pub struct Refused(pub u16);

impl From<Reply> for Refused {
    fn from(reply: Reply) -> Self {
        Self(reply.status.as_u16())
    }
}

const MALFORMED: Refused = Refused(400);

/// What is known of the path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Extent {
    Whole,
    /// Its beginning, and that no longer prefix or exact path of any rule matches it.
    Prefix,
    Nothing,
}

/// A request, or a class of requests.
#[derive(Clone, Debug)]
pub struct Request {
    head: Head,
    extent: Extent,
    /// The headers whose value or absence is known, in lower case.
    known: BTreeSet<String>,
    client: Option<IpAddr>,
    source: Option<IpAddr>,
}

fn parse(target: &str) -> Result<Target, Refused> {
    target::read(target.replace(' ', "%20").as_bytes()).map(|(_, target)| target).ok_or(MALFORMED)
}

impl Request {
    /// A request for a path, which may have a query.
    ///
    /// # Errors
    /// No client can send it.
    pub fn new(method: &str, target: &str) -> Result<Self, Refused> {
        let method = Method::from_bytes(method.as_bytes()).map_err(|_invalid| MALFORMED)?;
        let head = Head::new(method, parse(target)?, HeaderMap::new(), None);
        Ok(Self { head, extent: Extent::Whole, known: BTreeSet::new(), client: None, source: None })
    }

    /// The requests whose paths begin with `prefix`, except those that a longer prefix or an exact path of any rule matches.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn below(method: &str, prefix: &str) -> Result<Self, Refused> {
        Ok(Self { extent: Extent::Prefix, ..Self::new(method, prefix)? })
    }

    /// Adds a header.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn add_header(&mut self, name: &str, value: &str) -> Result<(), Refused> {
        let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) else {
            return Err(MALFORMED);
        };
        self.known.insert(name.as_str().to_owned());
        self.head.headers.try_append(name, value).map(drop).map_err(|_full| MALFORMED)
    }

    /// Sets the address of the connection, and that of the client which trusted proxies report.
    pub fn set_addresses(&mut self, source: Option<IpAddr>, client: Option<IpAddr>) {
        (self.source, self.client) = (source, client);
        if let Some(Ok(value)) = client.map(|client| client.to_string().try_into()) {
            self.known.insert(FORWARDED_FOR.to_owned());
            self.head.headers.insert(FORWARDED_FOR, value);
        }
    }

    /// The method and the target, as in `GET /a?b`.
    pub fn line(&self) -> String {
        format!("{} {}", self.head.method, self.head.target.as_str())
    }

    /// The request as a sidecar evaluates it, under the normalization of the `mesh` entry.
    ///
    /// # Errors
    /// The sidecar refuses or redirects it.
    pub fn normalized(mut self, mesh: Option<&Mesh>) -> Result<Self, Refused> {
        let settings = paths::incoming(mesh);
        if self.extent == Extent::Whole {
            admit::normalize(&mut self.head, &settings)?;
        } else if self.extent == Extent::Prefix {
            // The last segment of a prefix goes on, so `/a/..` does not mean `/`.
            self.head.target = parse(&format!("{}~", self.head.target.path()))?;
            admit::normalize(&mut self.head, &settings)?;
            let path = self.head.target.path();
            self.head.target = parse(path.strip_suffix('~').unwrap_or(path))?;
        }
        Ok(self)
    }

    /// Whether the request meets the conditions of a route.
    pub fn matches(&self, route: &Route) -> Match {
        let (wanted, head) = (&route.matches, &self.head);
        let headers = wanted
            .headers
            .iter()
            .map(|one| Match::new(routing::has_header(one, head), self.unknown_in(&one.name)));
        let query = wanted.query.iter().map(|one| {
            Match::new(
                routing::has_parameter(one, head),
                head.parameter(&one.name).is_none().then_some(Fact::Query),
            )
        });
        Match::combine(false, [self.has_path(wanted)].into_iter().chain(headers).chain(query))
    }

    fn has_path(&self, wanted: &RouteMatch) -> Match {
        let (text, is_exact) = match &wanted.path {
            PathMatch::Prefix(text) => (Some(text.as_str()), false),
            PathMatch::Exact(text) => (Some(text.as_str()), true),
            PathMatch::Regex(_) => (None, false),
        };
        self.judge_path(text, is_exact, wanted.ignore_case, || routing::has_path(wanted, &self.head))
    }

    /// Applies a test of the path as far as that is known. `text` is the test's prefix or exact path, and `None` for any other test.
    fn judge_path(
        &self,
        text: Option<&str>,
        is_exact: bool,
        ignores_case: bool,
        holds: impl Fn() -> bool,
    ) -> Match {
        match (self.extent, text) {
            (Extent::Whole, _) => Match::new(holds(), None),
            (_, Some("" | "/")) if !is_exact => Match::new(true, None),
            (Extent::Prefix, Some(_)) if !is_exact && holds() => Match::new(true, None),
            (Extent::Prefix, Some(text)) => {
                let overlaps =
                    || Text::Prefix(self.head.target.path().into(), true).matches(text) == Some(true);
                Match::new(false, (ignores_case && overlaps()).then_some(Fact::Path))
            }
            _ => Match::new(false, Some(Fact::Path)),
        }
    }

    /// The unknown fact on which the value of a header depends.
    fn unknown_in(&self, header: &str) -> Option<Fact> {
        let name = header.to_ascii_lowercase();
        let (name, fact) = match name.as_str() {
            ":method" => return None,
            ":path" => return Some(if self.extent == Extent::Whole { Fact::Query } else { Fact::Path }),
            ":authority" | "host" => ("host", Fact::Host),
            FORWARDED_FOR => (FORWARDED_FOR, Fact::ClientAddress),
            other => (other, Fact::Headers),
        };
        (!self.known.contains(name)).then_some(fact)
    }

    /// Evaluates a condition of an access plan.
    pub(super) fn meets(&self, condition: &Condition) -> Match {
        let holds = || {
            let (path, headers, client) = (self.head.target.path(), &self.head, self.client);
            condition
                .holds(self.source, Some(&access::Request { path, headers, client, ..Default::default() }))
                == Some(true)
        };
        let unknown = match condition {
            Condition::All(all) => return Match::combine(false, all.iter().map(|one| self.meets(one))),
            Condition::Any(any) => return Match::combine(true, any.iter().map(|one| self.meets(one))),
            Condition::Not(inner) => {
                let inner = self.meets(inner);
                return Match { holds: !inner.holds, ..inner };
            }
            Condition::Path(Text::Prefix(text, case)) => {
                return self.judge_path(Some(text), false, *case, holds);
            }
            Condition::Path(Text::Exact(text, case)) => {
                return self.judge_path(Some(text), true, *case, holds);
            }
            Condition::Path(_) => return self.judge_path(None, false, false, holds),
            Condition::Constant(_) | Condition::Method(_) => None,
            Condition::Address(_) => self.source.is_none().then_some(Fact::SourceAddress),
            Condition::ClientAddress(_) => self.client.is_none().then_some(Fact::ClientAddress),
            Condition::Header { name, .. } => self.unknown_in(name),
            Condition::Host(_) | Condition::ValidHost => self.unknown_in(HOST.as_str()),
            Condition::Claim { .. } => Some(Fact::Token),
        };
        Match::new(holds(), unknown)
    }

    /// The request as a route sends it on, through the splits `shares`.
    ///
    /// # Errors
    /// The proxy refuses the result of the rewrite.
    pub fn forwarded(&self, route: &Route, shares: &[Share]) -> Result<Self, Refused> {
        let mut out = self.clone();
        let Action::Forward(forward) = &route.action else { return Ok(out) };
        for headers in shares.iter().map(|share| &share.headers).chain([&route.headers]) {
            out.change_headers(&headers.request);
        }
        if let Some(host) = shares.iter().find_map(|share| share.host.as_ref()).or(forward.host.as_ref()) {
            rewrite::host(&mut out.head, host);
            out.known.insert(HOST.as_str().to_owned());
        }
        let Some(path) = forward.path.as_deref() else { return Ok(out) };
        out.extent = match (path, &route.matches.path) {
            (PathRewrite::Prefix(_), PathMatch::Exact(_) | PathMatch::Regex(_)) => Extent::Whole,
            _ if self.extent == Extent::Whole => Extent::Whole,
            (PathRewrite::Prefix(_), _) if self.has_path(&route.matches).is(true) => self.extent,
            _ => Extent::Nothing,
        };
        if out.extent != Extent::Nothing {
            rewrite::path(&mut out.head, &route.matches.path, path)?;
        }
        Ok(out)
    }

    fn change_headers(&mut self, changes: &HeaderChanges) {
        let (connection, record) = (Connection::default(), Record::default());
        let facts = Facts { request: Some(&self.head), ..Facts::new(&connection, &record, "") };
        Expanded::new(changes, &facts).apply(&mut self.head.headers);
        self.known.extend(changes.remove.iter().map(|name| name.to_ascii_lowercase()));
        for added in &changes.add {
            let name = added.name.to_ascii_lowercase();
            // The value of a format operator depends on the connection.
            if added.value.contains('%') {
                self.known.remove(&name);
            } else if added.replace {
                self.known.insert(name);
            }
        }
    }
}
