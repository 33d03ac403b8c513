//! The state machine of a watch.

use crate::{Request, replica::Replica, request, request::changes_path, result};
use config::watch::{Plan, Target};
use std::time::Duration;

/// Initial backoff. It grows with the square of the number of consecutive failures.
const RETRY: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(180);

/// The index or hash on which the next query blocks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Position {
    /// No response yet, or the index was reset, so the query does not block.
    #[default]
    Start,
    /// The index of the last response.
    Index(u64),
    /// The content hash of the last response.
    Hash(String),
}

/// The state of one watch.
#[derive(Debug)]
pub struct Progress {
    plan: Plan,
    position: Position,
    last: Option<String>,
    failures: u32,
    /// A local copy of the watched listing, kept up to date through `/v1/changes`.
    replica: Option<Replica>,
    /// The `/v1/changes` path for incremental updates. `None` once the agent, or a proxy in front of it, has rejected that endpoint.
    changes_path: Option<String>,
}

/// The action to take after a response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// No change: query again.
    Quiet,
    /// The result changed: call the handler, then query again.
    Fire {
        /// The value passed to the watch handler as `CONSUL_INDEX`.
        index: String,
        /// The handler's input, as compact JSON.
        json: String,
    },
}

/// A response body that is not what the watched endpoint returns.
#[derive(Debug, thiserror::Error)]
#[error("cannot decode the agent's answer: {0}")]
pub struct InvalidResponse(serde_json::Error);

impl Progress {
    /// Creates a watch in its initial state.
    pub fn new(plan: Plan) -> Self {
        let changes_path = changes_path(&plan.target);
        Self { plan, position: Position::Start, last: None, failures: 0, replica: None, changes_path }
    }

    /// The watch's plan.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The next request to send.
    pub fn request(&self) -> Request {
        let (Some(replica), Some(path)) = (&self.replica, &self.changes_path) else {
            return request(&self.plan, &self.position);
        };
        let mut query = request(&self.plan, &Position::Index(replica.since)).query;
        query.extend([("epoch", replica.epoch.clone()), ("relist", String::new())]);
        Request { path: path.clone(), query, absent: &[403, 404] }
    }

    /// Processes a response: its `index` header (0 if absent), content hash and body. The body is `None` for a status in
    /// [`Request::absent`].
    ///
    /// # Errors
    /// The body is malformed. This counts as a failure: see [`Progress::failed`].
    pub fn answered(
        &mut self,
        index: u64,
        hash: Option<&str>,
        body: Option<&str>,
    ) -> Result<Step, InvalidResponse> {
        if let Some(replica) = self.replica.take() {
            return self.apply_changes(replica, body).map_err(InvalidResponse);
        }
        let seen = if let Position::Index(seen) = self.position { seen } else { 0 };
        let json = result::of(&self.plan.target, body, seen).map_err(InvalidResponse)?;
        if self.changes_path.is_some() && index > 0 {
            // Keep a local copy of the listing for incremental updates. If it cannot be parsed, the watch keeps fetching the full listing.
            self.replica = Replica::new(&self.plan.target, &json, index).ok();
        }
        self.failures = 0;
        let position = match (&self.plan.target, hash) {
            (Target::AgentService(_), Some(hash)) => Position::Hash(hash.to_owned()),
            _ => Position::Index(index),
        };
        if position == self.position {
            return Ok(Step::Quiet);
        }
        let handler_index = match &position {
            Position::Index(index) => index.to_string(),
            Position::Hash(hash) => hash.clone(),
            Position::Start => String::new(),
        };
        // Reset the index if it went backwards, as after a snapshot restore, so that the next query returns immediately. Event watches are
        // exempt, because their indexes are not monotonic.
        let backwards = index < seen && !matches!(self.plan.target, Target::Event(_));
        self.position = if backwards { Position::Start } else { position };
        let first = self.last.is_none();
        if self.last.as_deref() == Some(json.as_str()) {
            return Ok(Step::Quiet);
        }
        if !first && matches!(self.plan.target, Target::Event(_)) && json == "[]" {
            return Ok(Step::Quiet);
        }
        self.last = Some(json.clone());
        Ok(Step::Fire { index: handler_index, json })
    }

    fn apply_changes(&mut self, mut replica: Replica, body: Option<&str>) -> serde_json::Result<Step> {
        let Some(body) = body else {
            self.changes_path = None;
            // Fall back to a full listing. Do not block on that request, so that a rejected token is reported immediately.
            self.position = Position::Start;
            return Ok(Step::Quiet);
        };
        let modified = replica.apply(&self.plan.target, body)?;
        self.failures = 0;
        let replica = self.replica.insert(replica);
        let Some(index) = modified else { return Ok(Step::Quiet) };
        self.position = Position::Index(index);
        let json = replica.listing();
        if self.last.as_ref() == Some(&json) {
            return Ok(Step::Quiet);
        }
        self.last = Some(json.clone());
        Ok(Step::Fire { index: index.to_string(), json })
    }

    /// Records a failure and returns the backoff before the next request.
    pub fn failed(&mut self) -> Duration {
        // Start over with a full listing, because the cluster may have been recovered or the agent upgraded.
        if self.replica.take().is_some() {
            self.position = Position::Start;
        }
        self.changes_path = changes_path(&self.plan.target);
        self.failures = self.failures.saturating_add(1);
        RETRY.saturating_mul(self.failures.saturating_mul(self.failures)).min(RETRY_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn watch(params: serde_json::Value) -> Progress {
        Progress::new(config::watch::plan(params.as_object().unwrap().clone()).unwrap())
    }

    fn fires(step: Result<Step, InvalidResponse>) -> bool {
        matches!(step.unwrap(), Step::Fire { .. })
    }

    #[test]
    fn fires_at_first_and_on_each_difference() {
        let mut w = watch(json!({"type": "services"}));
        assert!(fires(w.answered(5, None, Some("{}"))));
        // The blocking query timed out.
        assert!(!fires(w.answered(5, None, Some("{}"))));
        // The index advances but the result is the same, as when an unrelated row changes. The handler must not fire.
        assert!(!fires(w.answered(6, None, Some("{ }"))));
        assert_eq!(w.request().query, [("index", "6".to_owned())]);
        assert!(fires(w.answered(7, None, Some(r#"{"a":[]}"#))));
        // After a restore, the watch resets its index and reports the changed result.
        assert!(fires(w.answered(3, None, Some("{}"))));
        assert_eq!(w.request().query, []);
        assert!(!fires(w.answered(3, None, Some("{}"))));
        assert_eq!(w.request().query, [("index", "3".to_owned())]);
    }

    #[test]
    fn a_handler_gets_the_whole_listing_from_changes() {
        let row =
            |node: &str, port: u16| json!({"Node": {"Node": node}, "Service": {"ID": "web", "Port": port}});
        let mut w = watch(json!({"type": "service", "service": "web"}));
        assert!(fires(w.answered(
            5,
            None,
            Some(&json!([row("a", 1), row("c", 1), row("D", 1)]).to_string())
        )));
        assert_eq!(w.request().path, "/v1/changes/service/web");
        let mut apply = |modified: u64,
                         full: bool,
                         changed: serde_json::Value,
                         deleted: serde_json::Value| {
            let body = json!({"Index": 9, "Epoch": "e", "ModifyIndex": modified, "Full": full, "Changed": changed, "Deleted": deleted});
            w.answered(9, None, Some(&body.to_string())).unwrap()
        };
        let fired = |rows: serde_json::Value| Step::Fire { index: "7".into(), json: rows.to_string() };
        assert_eq!(apply(0, false, json!([]), json!([])), Step::Quiet);
        assert_eq!(
            apply(7, false, json!([row("B", 1), row("c", 2)]), json!([{"Node": "D", "ServiceID": "web"}])),
            fired(json!([row("a", 1), row("B", 1), row("c", 2)]))
        );
        assert_eq!(apply(7, true, json!([row("c", 2)]), json!([])), fired(json!([row("c", 2)])));
        assert_eq!(w.request().query[..2], [("index", "9".to_owned()), ("epoch", "e".to_owned())]);
    }

    #[test]
    fn an_agent_without_change_queries_is_asked_for_the_listing() {
        let mut w = watch(json!({"type": "keyprefix", "prefix": "app/"}));
        assert!(fires(w.answered(5, None, None)));
        assert_eq!(w.request().path, "/v1/changes/kv/app/");
        for index in [0, 6] {
            assert!(!fires(w.answered(index, None, None)));
            assert_eq!(w.request().path, "/v1/kv/app/");
        }
    }

    #[test]
    fn an_error_of_a_change_query_lists_again_without_blocking() {
        let mut w = watch(json!({"type": "keyprefix", "prefix": "app/"}));
        let first = w.request().query;
        assert!(fires(w.answered(5, None, None)));
        w.failed();
        assert_eq!(w.request().query, first);
        // New content at the same index must fire the handler, because a recovered cluster may reuse indexes.
        assert!(fires(w.answered(
            5,
            None,
            Some(r#"[{"Key":"app/a","CreateIndex":5,"ModifyIndex":5,"LockIndex":0,"Flags":0}]"#)
        )));
    }

    #[test]
    fn a_missing_key_fires_once() {
        let mut w = watch(json!({"type": "key", "key": "k"}));
        let actual = w.answered(9, None, None).unwrap();
        assert_eq!(actual, Step::Fire { index: "9".into(), json: "null".into() });
        assert!(!fires(w.answered(11, None, None)));
    }

    #[test]
    fn failures_wait_longer_each_time_up_to_three_minutes() {
        let mut w = watch(json!({"type": "nodes"}));
        let waits: Vec<u64> = (0..7).map(|_| w.failed().as_secs()).collect();
        assert_eq!(waits, [5, 20, 45, 80, 125, 180, 180]);
        assert!(w.answered(1, None, Some("no json")).is_err());
        w.answered(1, None, Some("[]")).unwrap();
        assert_eq!(w.failed().as_secs(), 5);
    }
}
