//! Runs the built-in proxy with configuration fetched from its agent.

use crate::{
    HttpSource, Options, Process, RunError, Threads,
    saved::Saved,
    source::{self, agent::Agent, registration::Registration},
};
use api_client::Client;
use std::future::pending;

/// Runs the proxy until SIGTERM, SIGINT, `POST /quitquitquit` or a hot restart. Must not be called within a runtime.
///
/// # Errors
/// [`RunError`]
pub fn run(options: Options) -> Result<(), RunError> {
    Threads::run(options, serve)?
}

async fn serve(threads: &Threads, mut options: Options) -> Result<(), RunError> {
    let (id, xds) = (options.id().to_owned(), options.xds.take());
    let (mut http, mut definition, mut saved) = (None, None, None);
    if let Some(HttpSource { settings, identity, registration }) = options.http.take() {
        let agent = Agent::new(Client::new(settings, threads.tasks.clone())?);
        let open = |directory| Saved::open(directory, &agent, &identity, registration.as_ref());
        saved = options.state_directory.as_deref().and_then(open);
        (http, definition) = (Some((agent, identity)), registration);
    }
    let agent = http.as_ref().map(|(agent, _)| agent);
    let process = Process::start(threads, options, &id).await?;
    let plans = process.plans();
    let follow = async {
        let follow = source::follow(&plans, xds, http.as_ref().map(|(agent, identity)| (agent, identity)));
        let Some((saved, agent)) = saved.as_ref().zip(agent) else { return follow.await };
        let restored = if plans.is_replacing() { None } else { saved.restore(&plans, agent).await };
        tokio::select! {
            error = follow => error,
            never = saved.keep(&plans, agent, restored) => match never {},
        }
    };
    let Some((agent, definition)) = agent.zip(definition.as_ref()) else {
        return process.serve(follow, pending(), async { false }).await;
    };
    let registration = Registration { agent, definition };
    registration.register().await.map_err(RunError::Register)?;
    let deregister = async {
        registration.deregister().await;
        true
    };
    process.serve(follow, registration.heartbeat(), deregister).await
}
