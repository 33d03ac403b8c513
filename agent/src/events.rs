//! User events: firing them, filtering those received over gossip, and buffering the most recent.

use crate::{base::Base, remote_exec::RemoteExec};
use checks::LocalState;
use gossip_driver::GossipHandle;
use membership::Members;
use parking_lot::Mutex;
use pattern::Regex;
use rpc::Service;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::sync::{Notify, futures::OwnedNotified, watch};
use types::{Str, codec, event::UserEvent, record::NodeService};

/// Number of recent events to retain.
const KEPT: usize = 256;
/// The name of remote execution events, which are excluded from the event list.
const REMOTE_EXEC: &str = "_rexec";
/// How long an agent waits to receive a user event that it fired itself. Gossip drops events when its queue is full.
const OWN_EVENT_WAIT: Duration = Duration::from_secs(2);

/// The most recent events whose filters matched this agent.
#[derive(Default)]
pub struct Events {
    kept: Mutex<VecDeque<Arc<UserEvent>>>,
    arrived: Arc<Notify>,
    /// IDs of the most recently processed events, including events that were filtered out.
    processed: watch::Sender<VecDeque<Str>>,
}

impl Events {
    /// Returns the retained events, oldest first.
    pub fn all(&self) -> Vec<Arc<UserEvent>> {
        self.kept.lock().iter().cloned().collect()
    }

    /// Resolves when the next event is added to the list.
    pub fn arrival(&self) -> OwnedNotified {
        self.arrived.clone().notified_owned()
    }

    /// Waits until the event `id`, which this agent fired, has been added to the event list or filtered out.
    pub(crate) async fn wait_processed(&self, id: &Str) {
        let mut processed = self.processed.subscribe();
        // A timeout is not an error, because the event has already been broadcast.
        let _ = tokio::time::timeout(OWN_EVENT_WAIT, processed.wait_for(|ids| ids.contains(id))).await;
    }

    fn keep(&self, event: UserEvent) {
        let mut kept = self.kept.lock();
        if kept.len() == KEPT {
            kept.pop_front();
        }
        kept.push_back(Arc::new(event));
        drop(kept);
        self.arrived.notify_waiters();
    }
}

/// Validates a user event before it is fired. The error message is returned to the API client.
pub(crate) fn check(event: &UserEvent) -> Result<(), String> {
    for (what, filter) in
        [("node", &event.node_filter), ("service", &event.service_filter), ("tag", &event.tag_filter)]
    {
        Regex::new(filter).map_err(|e| format!("Invalid {what} filter: {e}"))?;
    }
    if !event.tag_filter.is_empty() && event.service_filter.is_empty() {
        return Err("Cannot provide tag filter without service filter".to_owned());
    }
    if !event.fits() {
        let max = types::event::BYTES_MAX;
        return Err(format!(
            "error broadcasting event: user event exceeds configured limit of {max} bytes before encoding"
        ));
    }
    Ok(())
}

/// Whether an event's filters match the node `name` with these services. An invalid filter matches nothing.
fn is_for<'a>(event: &UserEvent, name: &str, mut services: impl Iterator<Item = &'a NodeService>) -> bool {
    let fits = |pattern: &str, text: &str| Regex::new(pattern).is_ok_and(|re| re.is_match(text));
    if event.version > types::event::VERSION {
        return false;
    }
    if !event.node_filter.is_empty() && !fits(&event.node_filter, name) {
        return false;
    }
    if event.service_filter.is_empty() {
        return true;
    }
    let (Ok(service), Ok(tag)) = (Regex::new(&event.service_filter), Regex::new(&event.tag_filter)) else {
        return false;
    };
    services.any(|s| {
        service.is_match(&s.service)
            && (event.tag_filter.is_empty() || s.tags.iter().flatten().any(|t| tag.is_match(t)))
    })
}

/// Broadcasts the event to all members of `pool`.
///
/// # Errors
/// A message for the sender. Nothing was sent.
pub(crate) fn fire(pool: &GossipHandle, event: &UserEvent) -> Result<(), String> {
    check(event)?;
    // The gossip envelope carries the name and the Lamport time, so the payload omits them.
    let inner = UserEvent { name: Str::default(), ltime: 0, ..event.clone() };
    let bytes = codec::encode(&inner).map_err(|e| format!("error broadcasting event: {e}"))?;
    pool.fire(event.name.clone(), bytes.into())
        .map(drop)
        .map_err(|e| format!("error broadcasting event: {e}"))
}

struct EventHandler {
    base: Arc<Base>,
    local: LocalState,
    events: Arc<Events>,
    remote_exec: RemoteExec,
}

impl EventHandler {
    fn take(&self, received: gossip_driver::UserEvent) {
        let event = match codec::decode::<UserEvent>(&received.payload) {
            Ok(event) => UserEvent { name: received.name, ltime: received.ltime, ..event },
            Err(error) => {
                tracing::debug!(name = %received.name, %error, "user event cannot be read");
                return;
            }
        };
        // Skip duplicates: a client that is moving between two gossip pools can receive the same event in both.
        if self.events.processed.borrow().contains(&event.id) {
            return;
        }
        let id = event.id.clone();
        self.deliver(event);
        self.events.processed.send_modify(|ids| {
            ids.truncate(KEPT - 1);
            ids.push_front(id);
        });
    }

    fn deliver(&self, event: UserEvent) {
        let config = self.base.config.load();
        let services = self.local.all_services();
        if !is_for(&event, &config.node.name, services.iter().map(Arc::as_ref)) {
            return;
        }
        if event.name == REMOTE_EXEC {
            if config.process.disable_remote_exec {
                tracing::info!(id = %event.id, "ignoring a remote execution because disable_remote_exec is set");
            } else {
                self.remote_exec.begin(&event);
            }
            return;
        }
        tracing::debug!(name = %event.name, id = %event.id, ltime = event.ltime, "user event");
        self.events.keep(event);
    }
}

/// Processes incoming events until shutdown.
pub(crate) fn start(
    base: &Arc<Base>,
    members: &Members,
    events: &Arc<Events>,
    local: &LocalState,
    service: &Arc<Service>,
) {
    let Some(mut arriving) = members.user_events() else { return };
    let arrivals = EventHandler {
        base: base.clone(),
        local: local.clone(),
        events: events.clone(),
        remote_exec: RemoteExec::new(base.clone(), service.clone()),
    };
    base.tasks.spawn_cancellable("user events", async move {
        while let Some(received) = arriving.recv().await {
            arrivals.take(received);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(node: &str, service: &str, tag: &str) -> UserEvent {
        UserEvent {
            node_filter: node.into(),
            service_filter: service.into(),
            tag_filter: tag.into(),
            version: 1,
            ..UserEvent::default()
        }
    }

    #[test]
    fn filters_choose_nodes_by_name_services_and_tags() {
        let web = NodeService {
            service: "web".into(),
            tags: Some(vec!["v1".into(), "blue".into()]),
            ..NodeService::default()
        };
        let meant = |e: &UserEvent| is_for(e, "n1", [&web].into_iter());
        for (node, service, tag, wanted) in [
            ("", "", "", true),
            ("^n[12]$", "", "", true),
            ("^n2$", "", "", false),
            ("", "we", "", true),
            ("", "^db", "", false),
            ("", "web", "^blue$", true),
            ("", "web", "green", false),
            ("n1", "web", "v", true),
            ("(", "", "", false),
            ("", "(", "", false),
        ] {
            assert_eq!(meant(&event(node, service, tag)), wanted, "{node} {service} {tag}");
        }
        assert!(
            !meant(&UserEvent { version: 2, ..event("", "", "") }),
            "a later version means something else"
        );
    }

    #[test]
    fn invalid_events_are_rejected_with_a_message() {
        assert!(check(&event("(", "", "")).unwrap_err().starts_with("Invalid node filter: "));
        assert!(check(&event("", "(", "")).unwrap_err().starts_with("Invalid service filter: "));
        assert!(check(&event("", "a", "(")).unwrap_err().starts_with("Invalid tag filter: "));
        assert!(check(&event("", "", "a")).unwrap_err().starts_with("Cannot provide tag filter"));
        assert!(check(&event("(?:a{1000}){1000}", "", "")).is_err(), "a filter that would take much memory");
        let big = UserEvent { payload: vec![0; 600].into(), ..event("", "", "") };
        assert!(check(&big).unwrap_err().contains("limit of 512 bytes before encoding"));
        assert!(check(&event("a", "b", "c")).is_ok());
    }

    #[test]
    fn only_the_latest_are_kept_and_an_arrival_wakes() {
        let events = Events::default();
        let arrival = events.arrival();
        for i in 0..300_u64 {
            events.keep(UserEvent { ltime: i, ..UserEvent::default() });
        }
        let all = events.all();
        assert_eq!((all.len(), all[0].ltime, all[255].ltime), (KEPT, 44, 299));
        assert!(futures_util::FutureExt::now_or_never(arrival).is_some());
    }
}
