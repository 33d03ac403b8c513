//! Decodes the body of `PUT /v1/session/create`.

use crate::{
    decode::{DecodeError, Json, Number, duration_value, first_value, ignore, lenient_fields, str_list},
    duration,
};
use types::{
    Str,
    record::{SERF_HEALTH, Session, SessionBehavior, SessionServiceCheck},
};

const LOCK_DELAY_NS: u64 = 15_000_000_000;
/// A numeric lock delay below this value is taken as seconds.
const SECONDS_BELOW: u64 = 1_000;
const TTL_MAX_NS: i64 = 86_400_000_000_000;

/// A decoded session request, before validation by [`SessionRequest::check`].
#[derive(Clone, PartialEq, Debug)]
pub struct SessionRequest {
    session: Session,
    behavior: Str,
    serf_is_optional: bool,
}

/// Why a session request is invalid.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The behavior is unknown.
    #[error("Invalid Behavior setting '{0}'")]
    Behavior(String),
    /// The TTL is not a duration.
    #[error("Session TTL '{ttl}' invalid: {reason}")]
    TtlSyntax { ttl: String, reason: String },
    /// The TTL is too short or too long.
    #[error("Invalid Session TTL '{ns}', must be between [{}={}]", format_ns(*.min_ns), format_ns(TTL_MAX_NS))]
    TtlRange { ns: i64, min_ns: i64 },
}

fn format_ns(ns: i64) -> String {
    duration::format(duration::from_ns(ns))
}

impl SessionRequest {
    /// Whether to drop the default `serfHealth` check if the session's node lacks that check.
    pub fn serf_is_optional(&self) -> bool {
        self.serf_is_optional
    }

    /// Validates the request. The caller sets the session's ID and tenancy, and its node if none was given.
    ///
    /// # Errors
    /// The behavior or the TTL is invalid.
    pub fn check(mut self, ttl_min_ns: i64) -> Result<Session, SessionError> {
        self.session.behavior = SessionBehavior::parse(&self.behavior)
            .ok_or_else(|| SessionError::Behavior(self.behavior.to_string()))?;
        if !self.session.ttl.is_empty() {
            let ttl = self.session.ttl.as_str();
            let ns = duration::parse_ns(ttl)
                .map_err(|e| SessionError::TtlSyntax { ttl: ttl.to_owned(), reason: e.explain() })?;
            if ns != 0 && !(ttl_min_ns..=TTL_MAX_NS).contains(&ns) {
                return Err(SessionError::TtlRange { ns, min_ns: ttl_min_ns });
            }
            self.session.ttl_ns = u64::try_from(ns).unwrap_or(0);
        }
        Ok(self.session)
    }
}

/// Decodes a session request. An empty body selects the defaults.
///
/// # Errors
/// The body is malformed.
pub fn session(body: &[u8]) -> Result<SessionRequest, DecodeError> {
    let mut s = Session { lock_delay_ns: LOCK_DELAY_NS, ..Session::default() };
    let mut behavior = Str::default();
    let (mut node_checks, mut checks) = (None, None);
    if !body.is_empty() {
        lenient_fields(&first_value(body)?, "agent.sessionCreateRequest", |k, v| match k {
            "lockdelay" => lock_delay(v, &mut s.lock_delay_ns),
            "name" => v.set_str(&mut s.name),
            "node" => v.set_str(&mut s.node),
            "behavior" => v.set_str(&mut behavior),
            "ttl" => v.set_str(&mut s.ttl),
            "nodechecks" => str_list(v).map(|l| node_checks = Some(l)).map(|()| true),
            "checks" => str_list(v).map(|l| checks = Some(l)).map(|()| true),
            "servicechecks" => service_checks(v, &mut s.service_checks),
            _ => ignore(v),
        })?;
    }
    let names_checks = node_checks.is_some() || checks.is_some();
    let (node_checks, checks) = (node_checks.flatten(), checks.flatten());
    // `Checks` is the legacy form of `NodeChecks`.
    // A non-empty `Checks` adds to the default `serfHealth` check, and an empty one removes it.
    let has_default = node_checks.is_none() && !checks.as_ref().is_some_and(Vec::is_empty);
    let checks = checks.unwrap_or_default();
    let serf_is_optional = has_default && names_checks && !checks.iter().any(|id| id == SERF_HEALTH);
    s.node_checks = node_checks.unwrap_or_default();
    s.node_checks.extend(has_default.then_some(Str::new_static(SERF_HEALTH)));
    let mut seen: std::collections::BTreeSet<Str> = s.node_checks.iter().cloned().collect();
    s.node_checks.extend(checks.into_iter().filter(|id| seen.insert(id.clone())));
    Ok(SessionRequest { session: s, behavior, serf_is_optional })
}

fn lock_delay(v: &Json, to: &mut u64) -> Result<bool, DecodeError> {
    *to = match v {
        Json::Null => return Ok(true),
        Json::Number(Number::Unsigned(n)) if *n < SECONDS_BELOW => n * 1_000_000_000,
        other => u64::try_from(duration_value(other)?)
            .map_err(|_e| DecodeError::Value("a lock-delay cannot be negative".into()))?,
    };
    Ok(true)
}

fn service_checks(v: &Json, to: &mut Option<Vec<SessionServiceCheck>>) -> Result<bool, DecodeError> {
    match v {
        Json::Null => Ok(true),
        Json::Array(list) => {
            let mut out = Vec::with_capacity(list.len());
            for item in list {
                let mut check = SessionServiceCheck::default();
                lenient_fields(item, "structs.ServiceCheck", |k, v| match k {
                    "id" => v.set_str(&mut check.id),
                    "namespace" => v.set_str(&mut check.namespace),
                    _ => ignore(v),
                })?;
                out.push(check);
            }
            *to = Some(out);
            Ok(true)
        }
        other => Err(DecodeError::Type { found: other.kind().to_owned(), wanted: "[]structs.ServiceCheck" }),
    }
}
