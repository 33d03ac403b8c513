//! From the flags to the end of the process.

use crate::{
    Console, Failure, Options,
    api::{Agent, check_federation, read},
    plan::Plan,
};
use api_client::{Client, Settings, text::os_words};
use gateway::{
    Gateway, admin,
    follow::{AgentApi, Follower},
};
use runtime::{RngSeed, ServiceManager, ServiceState, Shutdown, SystemClock, Tasks, wildcard};
use std::{cell::Cell, convert::Infallible, io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    net::TcpListener,
    signal::unix::{Signal, SignalKind, signal},
};

/// How long connections and the registration wait for the first routes, so that no early connection finds none.
const FIRST_ROUTES: Duration = Duration::from_secs(5);
/// Patience with tasks at the end.
const END_LIMIT: Duration = Duration::from_secs(2);

/// Runs the gateway until SIGTERM or SIGINT. Must not be called within a runtime: it has its own.
///
/// # Errors
/// What keeps it from running, or made it end.
pub fn run(options: Options, settings: Settings, console: &mut dyn Console) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|e| Failure::new(format!("cannot start: {e}")))?;
    let outcome = runtime.block_on(serve(options, settings, console));
    runtime.shutdown_timeout(Duration::from_secs(1));
    outcome
}

async fn serve(options: Options, settings: Settings, console: &mut dyn Console) -> Result<(), Failure> {
    let tasks = Tasks::new(Shutdown::new());
    let client = Client::new(settings, tasks.clone())
        .map_err(|e| Failure::new(format!("Error connecting to Consul agent: {e}")))?;
    let (agent, plan) = prepare(client, options.plan, options.service.as_deref()).await?;
    plan.warnings.iter().for_each(|w| console.warn(w));
    let agent = Arc::new(agent);

    let seed = RngSeed::from_os();
    let gateway = Gateway::new(options.limits, seed);
    telemetry::logs::init(&options.log, Arc::new(SystemClock))
        .map_err(|e| Failure::new(format!("cannot write logs: {e}")))?;
    let addrs: Vec<_> = plan.listen.iter().copied().collect();
    let listeners = listen(&addrs, "-address, -wan-address or -bind-address")?;
    let admin_addr: Vec<_> = options.admin.into_iter().collect();
    let admin_listeners = listen(&admin_addr, "-admin-bind")?;
    let mut signals = Signals::new()?;
    let manager = ServiceManager::of(std::process::id(), |name| std::env::var_os(name));
    let manager = manager.unwrap_or_else(|error| {
        tracing::warn!(%error, "the service manager is not told how far this gateway is");
        ServiceManager::default()
    });

    for listener in admin_listeners {
        admin::serve(&gateway, listener, &tasks);
    }
    let api: Arc<dyn AgentApi> = Arc::<Agent>::clone(&agent);
    let follower = Follower::new(api, gateway.clone(), plan.expose_servers, plan.own(), tasks.clone(), seed);
    tasks.spawn_critical("follower", follower.run());

    // A signal before the registration ends the process as well.
    let failed = tokio::select! {
        () = signals.next() => None,
        () = gateway.ended().wait() => Some(Failure::new("the gateway failed; the log says why")),
        () = tasks.shutdown().wait() => Some(Failure::new("the gateway failed; the log says why")),
        never = registered(&agent, &gateway, &plan, listeners, &manager, console) => Some(never),
    };
    manager.tell(ServiceState::Stopping, "draining");
    end(&agent, &gateway, &tasks, options.drain, &mut signals).await;
    failed.map_or(Ok(()), Err)
}

/// Asks the agent what has to be known before anything is opened.
async fn prepare(
    client: Client,
    plan: Option<Plan>,
    service: Option<&str>,
) -> Result<(Agent, Plan), Failure> {
    let agent_self = read(&client, "/v1/agent/self", &[]).await?;
    let plan = match plan {
        Some(plan) => plan,
        None => {
            let services = read(&client, "/v1/agent/services", &client.tenancy()).await?;
            Plan::from_agent(&services.body, service, &config::load::interfaces()).map_err(Failure::new)?
        }
    };
    if plan.expose_servers {
        check_federation(&agent_self.body, client.shown())?;
    }
    Ok((Agent::new(client, plan.clone()), plan))
}

/// Listens on `addrs`; an unspecified address stands for those of both families.
fn listen(addrs: &[SocketAddr], flags: &str) -> Result<Vec<TcpListener>, Failure> {
    let tried = Cell::new(None);
    let bound = wildcard::bind_each(addrs, |at| {
        tried.set(Some(at));
        TcpListener::from_std(wildcard::tcp(at)?)
    });
    bound.map_err(|e| {
        let what = match e.kind() {
            io::ErrorKind::AddrInUse => "Another process listens there: end it, or choose another port",
            io::ErrorKind::AddrNotAvailable => "This host has no such address: choose another",
            io::ErrorKind::PermissionDenied => "This user may not open that port: choose one above 1023",
            _ => "Choose another address",
        };
        let at = tried.get().map_or_else(String::new, |at: SocketAddr| at.to_string());
        Failure {
            hint: Some(format!("{what} with {flags}.")),
            message: format!("cannot listen on {at}: {}", os_words(&e)),
        }
    })
}

/// Opens the doors and registers once there are routes, and then never answers unless that fails. Who connects before waits with
/// the kernel: a gateway that was there a moment ago is still known to others.
async fn registered(
    agent: &Agent,
    gateway: &Gateway,
    plan: &Plan,
    listeners: Vec<TcpListener>,
    manager: &ServiceManager,
    console: &mut dyn Console,
) -> Failure {
    if tokio::time::timeout(FIRST_ROUTES, gateway.complete()).await.is_err() {
        tracing::warn!("no complete routes within {FIRST_ROUTES:?}; going on without");
    }
    for listener in listeners {
        gateway.listen(listener);
    }
    if let Err(e) = agent.register().await {
        return Failure::request(format!("Error registering service {:?}", plan.service))(e);
    }
    if plan.registration.is_some() {
        console.say(&format!("Registered service: {}", plan.service));
    }
    let places: Vec<String> = plan.listen.iter().map(ToString::to_string).collect();
    let routes = gateway.with_table(gateway::route::Table::len);
    tracing::info!(service = plan.service, listening = places.join(", "), routes, "the mesh gateway serves");
    manager.tell(ServiceState::Ready, "serving");
    tokio::select! {
        never = agent.keep_registered() => match never {},
        never = feed_watchdog(manager) => match never {},
    }
}

async fn feed_watchdog(manager: &ServiceManager) -> Infallible {
    let Some(period) = manager.watchdog() else { return std::future::pending().await };
    loop {
        manager.alive();
        tokio::time::sleep(period).await;
    }
}

/// First nobody is sent here any more, then nobody is let in, then those who are in have their time.
async fn end(agent: &Agent, gateway: &Gateway, tasks: &Tasks, drain: Duration, signals: &mut Signals) {
    match agent.deregister().await {
        Ok(true) => tracing::info!("deregistered"),
        Ok(false) => {}
        Err(error) => tracing::warn!(%error, "cannot deregister; the agent will find the port closed"),
    }
    let open = gateway.metrics().active();
    tracing::info!(tunnels = open, ?drain, "taking no more connections");
    // A second signal: whoever sends it does not want to wait.
    let closed = tokio::select! {
        closed = gateway.drain(drain) => closed,
        () = signals.next() => gateway.drain(Duration::ZERO).await,
    };
    tracing::info!(closed, "the mesh gateway ends");
    tasks.shutdown().trigger();
    tasks.join(END_LIMIT).await;
}

/// SIGTERM and SIGINT.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn new() -> Result<Self, Failure> {
        let on = |kind| signal(kind).map_err(|e| Failure::new(format!("cannot listen to signals: {e}")));
        Ok(Self { terminate: on(SignalKind::terminate())?, interrupt: on(SignalKind::interrupt())? })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
