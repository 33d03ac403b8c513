//! Configured watches. Each is a task that long-polls the agent's own API and calls its handler on a change.

mod handler;

use config::watch::Watch;
use http_api::Loopback;
use outbound::Client;
use parking_lot::Mutex;
use runtime::{Shutdown, Tasks};
use std::time::Duration;
use watch::{Progress, Step};

/// Timeout of a blocking query. The API itself waits at most eleven minutes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The running watches.
pub struct Watches {
    running: Mutex<Vec<(Watch, Shutdown)>>,
    api: Loopback,
    client: Client,
    tasks: Tasks,
}

impl Watches {
    /// Creates an empty set of watches. `client` sends the requests of watches that have an HTTP handler.
    pub fn new(api: Loopback, client: Client, tasks: Tasks) -> Self {
        Self { running: Mutex::default(), api, client, tasks }
    }

    /// Reconciles the running watches with `wanted`. Unchanged watches keep running.
    pub fn set(&self, wanted: Vec<Watch>) {
        let mut running = self.running.lock();
        let (mut kept, mut ended) = (Vec::new(), std::mem::take(&mut *running));
        for watch in wanted {
            if let Some(at) = ended.iter().position(|(old, _)| *old == watch) {
                kept.push(ended.swap_remove(at));
                continue;
            }
            let stop = self.tasks.shutdown().child();
            let (api, client, signal) = (self.api.clone(), self.client.clone(), stop.clone());
            self.tasks.spawn("watch", run(api, client, watch.clone(), signal));
            kept.push((watch, stop));
        }
        for (_, stop) in ended {
            stop.trigger();
        }
        *running = kept;
    }
}

async fn run(api: Loopback, client: Client, watch: Watch, stop: Shutdown) {
    let mut progress = Progress::new(watch.plan.clone());
    let poll_loop = async {
        loop {
            match step(&api, &mut progress).await {
                Ok(Step::Quiet) => {}
                Ok(Step::Fire { index, json }) => {
                    if let Err(error) = handler::call(&client, &watch.handler, &index, &json).await {
                        tracing::error!(%error, "a watch handler failed");
                    }
                }
                Err(error) => {
                    let wait = progress.failed();
                    tracing::error!(%error, retry = ?wait, "a watch failed");
                    tokio::time::sleep(wait).await;
                }
            }
        }
    };
    stop.race(poll_loop).await;
}

async fn step(api: &Loopback, progress: &mut Progress) -> Result<Step, String> {
    let request = progress.request();
    let token = progress.plan().token.clone();
    let response = api
        .call(http::Method::GET, &request.path, &request.query, &token, bytes::Bytes::new(), REQUEST_TIMEOUT)
        .await
        .map_err(|e| e.to_string())?;
    let text = String::from_utf8_lossy(&response.body);
    let body = match response.status {
        200 => Some(text.as_ref()),
        status if request.absent.contains(&status) => None,
        status => return Err(format!("Unexpected response code: {status} ({})", text.trim())),
    };
    progress.answered(response.index, response.hash.as_deref(), body).map_err(|e| e.to_string())
}
