//! The commands that run in mesh and gateway pods: `connect-init` and `sidecar`. Neither uses the Kubernetes API.

mod ca;
mod child;
mod dial;
mod dns;
mod dual_stack;
mod endpoints;
mod grpc;
mod listen;
mod outage;
mod pod;
mod probes;
mod redirect;
mod registration;
mod replies;
mod xds;

use crate::component::terminated;
use anyhow::{Result, anyhow, bail};
use child::{Child, Monitor};
use grpc::Channel;
use k8s_core::sidecar::{drain::Drain, proxy::Proxy};
use outage::Failures;
use pod::Pod;
use redirect::Redirection;
use runtime::Shutdown;
use std::{
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

/// How often the proxy's state is polled during startup and shutdown.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// State shared by the sidecar's tasks.
struct Sidecar {
    pod: Pod,
    channel: Channel,
    /// The client of the proxy's admin API, set once the proxy has been started.
    monitor: OnceLock<Monitor>,
    /// The port of the application behind the proxy, if there is one. Set together with `monitor`.
    application_port: OnceLock<Option<u16>>,
    /// Triggered when the graceful shutdown begins.
    stopping: Shutdown,
    /// Triggers an early check of the token and the registration.
    recheck: Notify,
    /// Failures of the xDS stream.
    xds_failures: Failures,
    /// Failures of the token and registration checks.
    api_failures: Failures,
    /// The proxy's rejections of its configuration.
    rejections: Failures,
}

/// `connect-init`: waits for the pod's registration, then redirects its traffic.
pub(crate) async fn init() -> Result<()> {
    let pod = Pod::from_environment()?;
    let redirection = Redirection::new(&pod)?;
    // Exit early if a previous run installed the rules. This container could no longer reach the servers, because the rules redirect its
    // traffic to a proxy that has not started.
    let is_applied = tokio::select! {
        applied = async { anyhow::Ok(redirection.is_some() && Redirection::is_applied(&pod).await?) } => applied,
        signalled = terminated() => signalled.and(Err(anyhow!("stopped before traffic was redirected"))),
    };
    if is_applied? {
        tracing::info!("traffic is already redirected");
        pod.report_redirection();
        return Ok(());
    }
    let proxy = tokio::select! {
        proxy = registration::wait(&pod) => proxy,
        signalled = terminated() => signalled.and(Err(anyhow!("stopped before the pod was registered"))),
    };
    // Log out first, because this container cannot reach the servers once traffic is redirected.
    pod.close().await;
    let proxy = proxy?;
    let Some(redirection) = redirection else { return Ok(()) };
    tokio::select! {
        biased;
        signalled = terminated() => signalled.and(Err(anyhow!("stopped before traffic was redirected"))),
        applied = redirection.apply(&pod, &proxy) => applied,
    }
}

/// `sidecar`: runs the pod's proxy or gateway until the pod terminates.
pub(crate) async fn run() -> Result<()> {
    let pod = Pod::from_environment()?;
    let sidecar = Arc::new(Sidecar {
        channel: Channel::new(&pod)?,
        pod,
        monitor: OnceLock::new(),
        application_port: OnceLock::new(),
        stopping: Shutdown::new(),
        recheck: Notify::new(),
        xds_failures: Failures::default(),
        api_failures: Failures::default(),
        rejections: Failures::default(),
    });
    let outcome = tokio::select! {
        outcome = supervise(&sidecar) => outcome,
        () = sidecar.pod.tasks.shutdown().wait() => Err(anyhow!("a task failed; see the log")),
    };
    sidecar.pod.close().await;
    outcome
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Signal,
    Hook,
}

async fn supervise(sidecar: &Arc<Sidecar>) -> Result<()> {
    let mut stop = pin!(async {
        tokio::select! {
            signalled = terminated() => signalled.map(|()| Stop::Signal),
            () = sidecar.stopping.wait() => Ok(Stop::Hook),
        }
    });
    let start = async {
        endpoints::start(sidecar).await?;
        dns::start(sidecar).await?;
        let proxy = registration::wait(&sidecar.pod).await?;
        dual_stack::start(&sidecar.pod, &proxy).await?;
        Child::start(sidecar, &proxy).map(|child| (proxy, child))
    };
    let (proxy, mut child) = tokio::select! {
        biased;
        stop = &mut stop => return stop.map(drop),
        started = start => started?,
    };
    let monitor = sidecar.monitor.get_or_init(|| child.monitor.clone());
    sidecar.application_port.get_or_init(|| proxy.application_port());
    let stop = tokio::select! {
        stop = stop => stop?,
        error = child.exited() => return Err(error),
        change = registration::watch(sidecar, &proxy) => {
            child.stop().await;
            bail!("{change}; exiting so that the kubelet restarts the container");
        }
    };
    sidecar.stopping.trigger();
    tokio::select! {
        () = drain(&sidecar.pod, &proxy, monitor, stop) => {}
        error = child.exited() => return Err(error),
    }
    child.stop().await;
    Ok(())
}

/// Drains the listeners, and waits until the proxy is idle or the grace period ends. Upstreams stay available.
async fn drain(pod: &Pod, proxy: &Proxy, monitor: &Monitor, stop: Stop) {
    let lifecycle = &pod.settings.lifecycle;
    let (mut drain, started) = (Drain::new(lifecycle), Instant::now());
    let grace = drain.grace;
    tracing::info!("shutting down; waiting up to {} s for open connections", grace.as_secs());
    // Wait for the application to exit only if a signal stopped the sidecar. An application that called the shutdown hook has finished its
    // work, and may itself be waiting for the sidecar.
    let application = proxy.application_port().filter(|_| stop == Stop::Signal && !lifecycle.native);
    let idle = async {
        if lifecycle.drain_listeners
            && let Err(error) = monitor.drain_listeners().await
        {
            tracing::warn!("draining the listeners failed: {error}");
        }
        loop {
            let application_runs = match application {
                Some(port) => child::sockets().await.is_listening(port),
                None => false,
            };
            match monitor.traffic().await {
                Ok(traffic) if drain.is_done(started.elapsed(), traffic, application_runs) => return,
                Ok(_) => {}
                Err(error) => tracing::debug!("reading the proxy's statistics failed: {error}"),
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(grace, idle).await.is_err() {
        tracing::info!("the grace period has ended; closing the remaining connections");
    }
}
