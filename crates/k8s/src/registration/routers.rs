//! Watches the `service-router` entries that the Gateway API controller writes, to assign each Service's cluster IP as a virtual IP.

use super::{BACKOFF, State};
use crate::component::Context;
use k8s_core::registration::Routers;
use serde_json::Value;
use tokio::time::sleep;

/// Runs a blocking query for the routers whose metadata names the release `owner`.
pub(super) async fn run(context: &Context, state: &State, owner: &str) {
    let query = [("ns", "*".to_owned())];
    let mut index = 0;
    loop {
        match context.consul.wait::<Vec<Value>>("/v1/config/service-router", &query, index).await {
            Ok((entries, latest)) => {
                index = latest;
                let routers = Some(Routers::of(&entries, owner));
                if std::mem::replace(&mut *state.routers.lock(), routers.clone()) != routers {
                    state.changed.notify_one();
                }
                sleep(BACKOFF.min).await;
            }
            Err(error) => {
                tracing::warn!("cannot list the routers of Services; retrying: {error:#}");
                index = 0;
                sleep(BACKOFF.max).await;
            }
        }
    }
}
