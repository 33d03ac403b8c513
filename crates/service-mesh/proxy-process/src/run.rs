//! Runs the built-in proxy with configuration fetched from its agent.

use crate::{
    HttpSource, Options, Process, RunError, Threads,
    source::{self, agent::Agent, registration::Registration},
};
use api_client::Client;

/// Runs the proxy until SIGTERM, SIGINT, `POST /quitquitquit` or a hot restart. Must not be called within a runtime.
///
/// # Errors
/// [`RunError`]
pub fn run(options: Options) -> Result<(), RunError> {
    Threads::run(options, serve)?
}

async fn serve(threads: &Threads, mut options: Options) -> Result<(), RunError> {
    let id = options.id().to_owned();
    let xds = options.xds.take();
    let http = match options.http.take() {
        Some(HttpSource { settings, identity, registration }) => {
            Some((Agent::new(Client::new(settings, threads.tasks.clone())?), identity, registration))
        }
        None => None,
    };
    let process = Process::start(threads, options, &id).await?;
    let plans = process.plans();
    let follow = source::follow(&plans, xds, http.as_ref().map(|(agent, identity, _)| (agent, identity)));
    let Some((agent, _, Some(definition))) = &http else {
        return process.serve(follow, std::future::pending(), async { false }).await;
    };
    let registration = Registration { agent, definition };
    registration.register().await.map_err(RunError::Register)?;
    let deregister = async {
        registration.deregister().await;
        true
    };
    process.serve(follow, registration.heartbeat(), deregister).await
}
