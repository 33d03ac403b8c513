//! Follows the routers that the Gateway API controller has written for Services, which get those Services' cluster IPs.

use super::{RETRY_MAX, RETRY_MIN, State};
use crate::component::Context;
use k8s_core::registration::Routers;
use serde_json::Value;
use tokio::time::sleep;

/// `owner` is the release as those routers name it.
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
                sleep(RETRY_MIN).await;
            }
            Err(error) => {
                tracing::warn!("cannot list the routers of Services; retrying: {error:#}");
                index = 0;
                sleep(RETRY_MAX).await;
            }
        }
    }
}
