//! Starts the agent's local services and checks.

use crate::{
    base::Base, convert, error::StartError, preflight::definitions, requests::Requests, tokens::Tokens,
};
use checks::{Environment, FileDefinitions, LocalState};
use config::RuntimeConfig;
use membership::{Members, members::duplicate_node_id};
use rpc::ServerList;
use std::sync::Arc;

/// Services and checks of the configuration, with the tokens that they are registered with.
pub(crate) fn files(config: &RuntimeConfig, tokens: &Tokens) -> FileDefinitions {
    FileDefinitions {
        services: config.services.clone(),
        checks: config.checks.clone(),
        token: tokens.files(),
    }
}

fn checker_settings(base: &Arc<Base>) -> checks::external::Settings {
    let (config, base) = (base.config.load_full(), base.clone());
    checks::external::Settings {
        node: config.node.name.0.clone(),
        partition: config.node.tenancy.partition().into(),
        allowed_networks: config.external_checks.allowed_networks.clone(),
        passing_threshold: config.external_checks.passing_threshold,
        critical_threshold: config.external_checks.critical_threshold,
        token: Box::new(move || {
            let own = base.config.load().external_checks.token.clone();
            if own.is_empty() { base.tokens.agent() } else { own }
        }),
    }
}

/// Loads the local services and checks, and starts anti-entropy.
pub(crate) async fn start(
    base: &Arc<Base>,
    requests: &Requests,
    members: &Members,
    servers: &ServerList,
    environment: Environment,
) -> Result<LocalState, StartError> {
    let config = base.config.load_full();
    let mut settings = convert::local(&config, &base.node_id, base.data.as_ref());
    settings.probe_tls = config.tls.for_checks.then(|| base.tls.clone());
    (settings.default_token, settings.agent_token) = (base.tokens.default(), base.tokens.agent());
    let files = files(&config, &base.tokens);
    let (counted, looked_at) = (members.clone(), members.clone());
    let (own_id, own_name) = (base.node_id.clone(), config.node.name.clone());
    let metrics = base.metrics.clone();
    let ports = checks::Ports {
        submit: requests.submit.clone(),
        query: requests.query.clone(),
        cluster_size: Arc::new(move || counted.all().len()),
        twins: Arc::new(move || duplicate_node_id::names(&looked_at.local(), &own_name, &own_id)),
        blocked: Arc::new(move |metric| metrics.counter(metric, &[]).incr()),
        clock: base.world.clock.clone(),
        environment,
        seed: base.world.seed,
        tasks: base.tasks.clone(),
    };
    if config.external_checks.enabled {
        checks::external::start(checker_settings(base), ports.clone(), &base.metrics);
    }
    let mut additions = servers.additions();
    let local = LocalState::start(settings, files, ports)
        .await
        .map_err(|e| StartError::Setting(definitions::explain(&config, &e)))?;
    let state = local.clone();
    membership::on_new_history(members, &base.tasks, move || state.sync_full_soon());
    let state = local.clone();
    base.tasks.spawn_cancellable("sync on server join", async move {
        while additions.changed().await.is_ok() {
            state.server_added();
        }
    });
    Ok(local)
}
