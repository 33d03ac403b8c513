//! The xDS stream of the built-in proxy, whose resources are called plans.
//!
//! All plans share one resource type, so each response contains all changes. At most one response is unacknowledged at a time.
//!
//! Nothing is resent after a NACK. The proxy has then already applied the plans that it could decode, and fails closed for the rest.

use crate::{
    kind::Kind,
    resources::{Resource, Resources, digest},
    session::{Request, RequestOutcome},
};
use std::{collections::HashMap, sync::Arc};
use types::Str;

/// The name of the resource that lists what the agent omitted or disabled, as a JSON array of strings. It is not sent if empty.
pub const REPORT: &str = "report/refused";

/// A delta response to send to the proxy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlanResponse {
    /// New and changed resources, by key.
    pub changed: Vec<(Str, Arc<Resource>)>,
    /// The keys of removed resources.
    pub removed: Vec<Str>,
    /// The nonce that the proxy echoes in its ACK or NACK.
    pub nonce: Str,
}

/// The server-side state of a built-in proxy's configuration stream.
#[derive(Default)]
pub struct PlanSession {
    /// The version of each resource that the proxy already holds or has been sent. `None` until the proxy subscribes.
    has: Option<HashMap<Str, Str>>,
    /// The nonce of the response that the proxy has not acknowledged yet.
    sent: Option<Str>,
    responses: u64,
    /// Whether the current resources have already been diffed against the versions that the proxy has.
    is_compared: bool,
    refusal: Option<Str>,
}

impl Resources {
    /// All resources for the built-in proxy, by [`proxy_plan::Resource::key`].
    pub fn plans(&self) -> impl Iterator<Item = (Str, &Arc<Resource>)> {
        Kind::ALL.into_iter().flat_map(|kind| {
            self.of_kind(kind)
                .map(move |(name, resource)| (format!("{}/{name}", kind.word()).into(), resource))
        })
    }

    /// Formats each item of [`Self::refused`] as `name: reason`.
    pub fn reports(&self) -> Vec<String> {
        self.refused.iter().map(|(_, name, why)| format!("{name}: {why}")).collect()
    }

    /// Returns a version that changes whenever any resource or report changes.
    pub fn version_with_reports(&self) -> Str {
        digest(format!("{}\n{}", self.version(), self.reports().join("\n")).as_bytes())
    }
}

fn report(resources: &Resources) -> Option<Arc<Resource>> {
    let bytes = serde_json::to_vec(&resources.reports()).ok().filter(|_| !resources.refused.is_empty())?;
    Some(Arc::new(Resource { version: digest(&bytes), bytes, children: Vec::new() }))
}

impl PlanSession {
    /// Handles a discovery request from the built-in proxy, which always subscribes to all resources.
    pub fn handle_request(&mut self, request: Request) -> RequestOutcome {
        self.has.get_or_insert_with(|| request.has.into_iter().collect());
        if request.nonce.is_empty() {
            return RequestOutcome::Subscribed;
        }
        if self.sent.take_if(|nonce| *nonce == request.nonce).is_none() {
            return RequestOutcome::Stale;
        }
        self.refusal = request.refused;
        self.refusal.clone().map_or(RequestOutcome::Acked, RequestOutcome::Refused)
    }

    /// Marks the resources as changed.
    pub fn changed(&mut self) {
        self.is_compared = false;
    }

    /// Whether the proxy has acknowledged the current resources.
    pub fn is_current(&self) -> bool {
        self.is_compared && self.sent.is_none() && self.refusal.is_none()
    }

    /// Returns the error message if the proxy's last reply was a NACK.
    pub fn refusal(&self) -> Option<&Str> {
        self.refusal.as_ref()
    }

    /// The next configuration update to send to the proxy, if any. The first response is sent even if it is empty.
    pub fn next(&mut self, resources: &Resources) -> Option<PlanResponse> {
        let has = self.has.as_mut().filter(|_| self.sent.is_none() && !self.is_compared)?;
        self.is_compared = true;
        let (mut had, mut changed, report) = (std::mem::take(has), Vec::new(), report(resources));
        for (key, resource) in resources.plans().chain(report.iter().map(|report| (REPORT.into(), report))) {
            if had.remove(&key).as_ref() != Some(&resource.version) {
                changed.push((key.clone(), resource.clone()));
            }
            has.insert(key, resource.version.clone());
        }
        let mut removed: Vec<Str> = had.into_keys().collect();
        removed.sort_unstable();
        if changed.is_empty() && removed.is_empty() && self.responses > 0 {
            return None;
        }
        self.responses += 1;
        let nonce = Str::from(format!("{:08x}", self.responses));
        self.sent = Some(nonce.clone());
        Some(PlanResponse { changed, removed, nonce })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn clusters(all: &[(&str, &str)]) -> Resources {
        let mut out = Resources::default();
        all.iter()
            .for_each(|(name, timeout)| out.add(Kind::Cluster, name, &json!({ "connect_timeout": timeout })));
        out
    }

    fn shown(response: &PlanResponse) -> String {
        let changed = response.changed.iter().map(|(key, _)| format!("+{key}"));
        Vec::from_iter(changed.chain(response.removed.iter().map(|key| format!("-{key}")))).join(" ")
    }

    fn answer(response: &PlanResponse, refused: Option<&str>) -> Request {
        Request { nonce: response.nonce.clone(), refused: refused.map(Str::new), ..Request::default() }
    }

    #[test]
    fn a_reconnecting_proxy_gets_an_empty_first_response() {
        let (resources, mut session) = (clusters(&[("a", "1s")]), PlanSession::default());
        assert_eq!(session.next(&resources), None, "it has not subscribed");
        let has = resources.plans().map(|(key, r)| (key, r.version.clone())).collect();
        session.handle_request(Request { has, ..Request::default() });
        let first = session.next(&resources).unwrap();
        assert_eq!((shown(&first).as_str(), session.is_current()), ("", false));
        assert_eq!(session.handle_request(answer(&first, None)), RequestOutcome::Acked);
        session.changed();
        assert!(session.next(&resources).is_none() && session.is_current());
    }

    #[test]
    fn changes_wait_for_the_answer_and_a_rejected_response_is_not_repeated() {
        let mut session = PlanSession::default();
        session.handle_request(Request {
            has: [("cluster/old".into(), "1".into())].into(),
            ..Request::default()
        });
        let first = session.next(&clusters(&[("a", "1s"), ("b", "1s"), ("c", "1s")])).unwrap();
        assert_eq!(shown(&first), "+cluster/a +cluster/b +cluster/c -cluster/old");

        let mut later = clusters(&[("a", "1s"), ("b", "2s")]);
        later.report(Kind::Listener, "l", "closed".into());
        session.changed();
        assert_eq!(session.next(&later), None);
        assert_eq!(
            session.handle_request(answer(&first, Some("bad"))),
            RequestOutcome::Refused("bad".into())
        );
        let second = session.next(&later).unwrap();
        assert_eq!(shown(&second), "+cluster/b +report/refused -cluster/c");
        assert_eq!(second.changed[1].1.bytes, br#"["(l): closed"]"#);
        assert_eq!(
            (session.handle_request(answer(&first, None)), session.refusal()),
            (RequestOutcome::Stale, Some(&"bad".into()))
        );
        session.handle_request(answer(&second, None));
        assert!(session.is_current());

        let reported = later.version_with_reports();
        later.refused.clear();
        session.changed();
        assert_eq!(shown(&session.next(&later).unwrap()), "-report/refused");
        assert_ne!(later.version_with_reports(), reported);
    }
}
