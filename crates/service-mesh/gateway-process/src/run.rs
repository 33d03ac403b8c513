//! Starts the proxy as a mesh gateway, registers it, and reports to the service manager.

use crate::{
    Console, Failure, Options,
    api::{Agent, check_federation, read},
    metrics::Metrics,
    overrides::Overrides,
    plan::Plan,
    source::Source,
};
use api_client::{Client, Settings, text::os_words};
use proxy_process::{Process, RunError, Startup, Threads};
use runtime::{ServiceManager, ServiceState, wildcard};
use std::{cell::Cell, convert::Infallible, io, net::SocketAddr, sync::Arc};
use tokio::sync::SetOnce;

/// Runs the gateway until SIGTERM, SIGINT or a hot restart. Must not be called within a runtime.
///
/// # Errors
/// The gateway cannot start, or fails while running.
pub fn run(
    options: Options,
    mut proxy: proxy_process::Options,
    settings: Settings,
    console: &mut dyn Console,
) -> Result<(), Failure> {
    let metrics = Arc::new(Metrics::default());
    proxy.observer = Some(metrics.clone());
    proxy.admin_pages = Some(metrics.clone());
    proxy.startup = Startup::FailFast;
    proxy.keeps_idle_connections = true;
    Threads::run(proxy, async |threads, proxy| {
        let client = Client::new(settings, threads.tasks.clone())
            .map_err(|e| Failure::new(format!("Error connecting to Consul agent: {e}")))?;
        let agent = Arc::new(prepare(client, options.plan, options.service.as_deref()).await?);
        let plan = &agent.plan;
        plan.warnings.iter().for_each(|warning| console.warn(warning));

        let process = Process::start(threads, proxy, &plan.id).await?;
        let overrides = Overrides {
            listen: listen(&process, plan)?,
            own: plan.own(),
            connect_timeout: options.connect_timeout,
        };
        agent
            .register()
            .await
            .map_err(Failure::request(format!("Error registering service {:?}", plan.service)))?;
        if plan.registration.is_some() {
            console.say(&format!("Registered service: {}", plan.service));
        }
        let source = Source {
            agent,
            plans: process.plans(),
            metrics,
            overrides,
            tasks: threads.tasks.clone(),
            has_failed: SetOnce::new(),
        };
        Ok(serve(process, &source).await?)
    })?
}

async fn serve(process: Process, source: &Source) -> Result<(), RunError> {
    let Source { agent, metrics, .. } = source;
    let manager = ServiceManager::of(std::process::id(), |name| std::env::var_os(name));
    let manager = manager.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot notify the service manager");
        ServiceManager::default()
    });
    let follow = async {
        let Err(error) = source.follow().await;
        error
    };
    let announce = async {
        source.plans.ready().await;
        let listening = Vec::from_iter(agent.plan.listen.iter().map(ToString::to_string)).join(", ");
        tracing::info!(
            service = agent.plan.service,
            listening,
            routes = metrics.routes.load().count(),
            "the mesh gateway serves"
        );
        manager.tell(ServiceState::Ready, "serving");
        feed_watchdog(&manager).await
    };
    let maintain = async {
        tokio::select! {
            never = announce => never,
            never = agent.keep_registered() => never,
        }
    };
    let withdraw = async {
        manager.tell(ServiceState::Stopping, "draining");
        tracing::info!(tunnels = metrics.active(), "draining");
        agent.deregister().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot deregister; the agent will find the port closed");
            false
        })
    };
    let outcome = process.serve(follow, maintain, withdraw).await;
    tracing::info!(closed = metrics.active(), "the mesh gateway has stopped");
    outcome
}

/// Fetches the agent's settings, and the gateway's registration if `plan` is `None`. Runs before any port is bound.
async fn prepare(client: Client, plan: Option<Plan>, service: Option<&str>) -> Result<Agent, Failure> {
    let agent_self = read(&client, "/v1/agent/self", &[]).await?;
    let plan = match plan {
        Some(plan) => plan,
        None => {
            let services = read(&client, "/v1/agent/services", &client.tenancy()).await?;
            Plan::from_agent(&services, service, &config::load::interfaces()).map_err(Failure::new)?
        }
    };
    if plan.expose_servers {
        check_federation(&agent_self, client.shown())?;
    }
    Ok(Agent::new(client, plan))
}

/// Binds the gateway's addresses and returns them. A wildcard address binds both IPv4 and IPv6.
fn listen(process: &Process, plan: &Plan) -> Result<Vec<SocketAddr>, Failure> {
    let tried = Cell::new(String::new());
    let bound = wildcard::bind_each(&Vec::from_iter(plan.listen.iter().copied()), |at| {
        tried.set(at.to_string());
        process.reserve(at).map(|()| at)
    });
    bound.map_err(|error| cannot_listen(&tried.take(), &error, "-address, -wan-address or -bind-address"))
}

fn cannot_listen(address: &str, error: &io::Error, flags: &str) -> Failure {
    let advice = match error.kind() {
        io::ErrorKind::AddrInUse => "Another process listens there: end it, or choose another port",
        io::ErrorKind::AddrNotAvailable => "This host has no such address: choose another",
        io::ErrorKind::PermissionDenied => "This user may not open that port: choose one above 1023",
        _ => "Choose another address",
    };
    Failure {
        hint: Some(format!("{advice} with {flags}.")),
        message: format!("cannot listen on {address}: {}", os_words(error)),
    }
}

impl From<RunError> for Failure {
    fn from(error: RunError) -> Self {
        match error {
            RunError::Admin(address, error) => cannot_listen(&address.to_string(), &error, "-admin-bind"),
            other => Self::new(other.to_string()),
        }
    }
}

async fn feed_watchdog(manager: &ServiceManager) -> Infallible {
    let Some(period) = manager.watchdog() else { std::future::pending().await };
    loop {
        manager.alive();
        tokio::time::sleep(period).await;
    }
}
