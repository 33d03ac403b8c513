//! The order in which the sidecar and the application start and stop, and the sidecar's probes.

use super::{
    Cluster,
    application::{Adapted, DEFAULT_GRACE_SECONDS, delay_shutdown},
    insertion::Insertion,
    reader::Reader,
    values::Values,
};
use crate::{
    annotations::{Invalid, PREFIX},
    sidecar::{self, INBOUND_PORT, Settings},
};
use k8s_openapi::{
    api::core::v1::{
        Container, ExecAction, HTTPGetAction, LifecycleHandler, PodSpec, Probe, TCPSocketAction,
    },
    apimachinery::pkg::util::intstr::IntOrString,
};

const NATIVE: &str = "enable-consul-dataplane-as-sidecar";
pub(crate) const BEFORE_INIT: &str = "sidecar-before-init-containers";
const DELAY: &str = "app-shutdown-delay-seconds";
const SHUTDOWN_GRACE: &str = "sidecar-proxy-lifecycle-shutdown-grace-period-seconds";
const STARTUP_GRACE: &str = "sidecar-proxy-lifecycle-startup-grace-period-seconds";
const DRAIN: [&str; 2] = [
    "enable-sidecar-proxy-lifecycle-shutdown-drain-listeners",
    "enable-sidecar-proxy-shutdown-drain-listeners",
];
const PROBE: [&str; 4] = [
    "sidecar-initial-probe-check-delay-seconds",
    "sidecar-probe-period-seconds",
    "sidecar-probe-failure-threshold",
    "sidecar-probe-check-timeout-seconds",
];
/// The first minor version of Kubernetes in which native sidecars are on by default.
const NATIVE_SINCE: u32 = 29;
/// The first minor version of Kubernetes in which the `sleep` hook is on by default.
const SLEEP_SINCE: u32 = 30;
/// The default time that a native sidecar waits for in-flight responses after the application has exited.
const NATIVE_GRACE_SECONDS: u32 = 1;

pub(super) struct Lifecycle {
    pub(super) settings: sidecar::Lifecycle,
    /// Whether the sidecar starts first: before the application containers or, for a native sidecar, before the pod's init containers.
    first: bool,
    /// The application's shutdown delay: seconds between the pod's deletion and SIGTERM.
    delay: i64,
    /// Whether to leave the termination grace period unchanged. A user who sets the shutdown delay explicitly is assumed to have sized the
    /// grace period to match.
    keeps_grace_period: bool,
    /// The timing of the startup probe, if there is one.
    startup: Option<Probe>,
    liveness_failure_seconds: u16,
    /// Whether the readiness probe is `GET /ready` rather than a TCP connect.
    http_readiness: bool,
}

impl Lifecycle {
    pub(super) fn read(reader: &Reader<'_>, values: &Values, cluster: &Cluster) -> Result<Self, Invalid> {
        let (annotations, chart) = (reader.annotations, &values.sidecar_proxy.lifecycle);
        let enabled = annotations.boolean("enable-sidecar-proxy-lifecycle")?.unwrap_or(chart.default_enabled);
        let native = match annotations.boolean(NATIVE)? {
            Some(true) if cluster.minor_version < NATIVE_SINCE => {
                return Err(too_old(NATIVE, NATIVE_SINCE, cluster));
            }
            Some(native) => native,
            None => chart.default_enable_consul_dataplane_as_sidecar && cluster.minor_version >= NATIVE_SINCE,
        };
        let drain = annotations.boolean(DRAIN[0])?.or(annotations.boolean(DRAIN[1])?);
        let mut settings = sidecar::Lifecycle {
            shutdown_grace_seconds: shutdown_grace(
                reader,
                chart.default_shutdown_grace_period_seconds,
                native,
            )?,
            startup_grace_seconds: annotations
                .number(STARTUP_GRACE)?
                .unwrap_or(chart.default_startup_grace_period_seconds),
            drain_listeners: drain.unwrap_or(chart.default_enable_shutdown_drain_listeners),
            native,
            port: reader
                .listener_port("sidecar-proxy-lifecycle-graceful-port", chart.default_graceful_port)?,
            startup_path: reader.path(
                "sidecar-proxy-lifecycle-graceful-startup-path",
                &chart.default_graceful_startup_path,
            )?,
            shutdown_path: reader.path(
                "sidecar-proxy-lifecycle-graceful-shutdown-path",
                &chart.default_graceful_shutdown_path,
            )?,
        };
        if !enabled {
            reader.ignore(
                &[SHUTDOWN_GRACE, STARTUP_GRACE, DRAIN[0], DRAIN[1]],
                "with lifecycle management off",
            );
            settings.shutdown_grace_seconds = 0;
            settings.startup_grace_seconds = 0;
            settings.drain_listeners = false;
        }
        let before_init = annotations.boolean(BEFORE_INIT)?.unwrap_or(true);
        let completes = reader.spec.restart_policy.as_deref().is_some_and(|policy| policy != "Always");
        if !native {
            reader.ignore(&[BEFORE_INIT], "without a native sidecar");
            if completes {
                reader.warn(format_args!(
                    "without a native sidecar, the pod completes only after POST http://127.0.0.1:{}{}",
                    settings.port, settings.shutdown_path
                ));
            }
        }
        let default_delay = if enabled && !completes { chart.default_app_shutdown_delay_seconds } else { 0 };
        Ok(Self {
            settings,
            first: if native { before_init } else { enabled },
            delay: delay(reader, default_delay, cluster)?,
            keeps_grace_period: annotations.text(DELAY).is_some() || is_bare(reader),
            startup: startup_probe(reader, values, native)?,
            liveness_failure_seconds: annotations
                .number("sidecar-proxy-liveness-failure-seconds")?
                .unwrap_or(values.sidecar_proxy.default_liveness_failure_seconds),
            http_readiness: annotations.boolean("use-proxy-health-check")?.unwrap_or(true),
        })
    }

    /// How many of the pod's own init containers start before the sidecar.
    pub(super) fn init_containers_before_sidecar(&self, spec: &PodSpec) -> usize {
        if self.settings.native && self.first { 0 } else { spec.init_containers.as_ref().map_or(0, Vec::len) }
    }

    /// Returns the initial record of the injector's changes to application containers, in which no container has been adapted yet.
    pub(super) fn unadapted(&self) -> Adapted {
        let extension = if self.keeps_grace_period { 0 } else { self.delay };
        Adapted { delay: self.delay, extension, ..Adapted::default() }
    }

    /// Sets the restart policy, probes and hooks of a sidecar.
    pub(super) fn configure(&self, settings: &Settings, ready_port: u16, sidecar: &mut Container) {
        let ready = Some(HTTPGetAction {
            path: Some("/ready".to_owned()),
            port: IntOrString::Int(ready_port.into()),
            ..Default::default()
        });
        let probe = Probe { timeout_seconds: Some(5), ..Probe::default() };
        let mut readiness = Probe { period_seconds: Some(2), ..probe.clone() };
        if self.http_readiness {
            readiness.http_get.clone_from(&ready);
        } else {
            let port = IntOrString::Int((INBOUND_PORT + settings.position).into());
            readiness.tcp_socket = Some(TCPSocketAction { host: None, port });
        }
        sidecar.readiness_probe = Some(readiness);
        sidecar.startup_probe =
            self.startup.clone().map(|timing| Probe { http_get: ready.clone(), ..timing });
        sidecar.liveness_probe = (self.liveness_failure_seconds > 0).then(|| Probe {
            http_get: ready,
            period_seconds: Some(1),
            failure_threshold: Some(self.liveness_failure_seconds.into()),
            ..probe
        });

        let lifecycle = &settings.lifecycle;
        if lifecycle.native {
            sidecar.restart_policy = Some("Always".to_owned());
            return;
        }
        // The kubelet sends SIGTERM to a non-native sidecar and the application at the same time, so delay the sidecar too.
        delay_shutdown(sidecar, self.delay);
        if lifecycle.startup_grace_seconds > 0 {
            // Wait for the proxy in a `postStart` hook, because the kubelet starts the next container only when the hook returns. The hook
            // always succeeds, because a failed hook would restart the sidecar.
            let script = "curl -s -o /dev/null --noproxy '*' --retry \"$1\" --retry-delay 1 --retry-connrefused \
                          --retry-max-time \"$1\" --max-time \"$1\" \"$2\" || true";
            let seconds = lifecycle.startup_grace_seconds.to_string();
            let url = format!("http://127.0.0.1:{}{}", lifecycle.port, lifecycle.startup_path);
            let command = ["sh", "-c", script, "sh", &seconds, &url].map(str::to_owned).to_vec();
            sidecar.lifecycle.get_or_insert_default().post_start = Some(LifecycleHandler {
                exec: Some(ExecAction { command: Some(command) }),
                ..Default::default()
            });
        }
    }

    /// Chooses where to insert the injected containers. None of the pod's init containers may run after traffic is redirected but before
    /// the proxy has started.
    pub(super) fn place(
        &self,
        init: Option<Container>,
        sidecars: Vec<Container>,
        spec: &PodSpec,
    ) -> Vec<Insertion> {
        let init_containers = spec.init_containers.as_ref().map_or(0, Vec::len);
        if self.settings.native {
            let index = if self.first { 0 } else { init_containers };
            return vec![Insertion {
                init: true,
                index,
                containers: init.into_iter().chain(sidecars).collect(),
            }];
        }
        let index = if self.first { 0 } else { spec.containers.len() };
        vec![
            Insertion { init: true, index: init_containers, containers: init.into_iter().collect() },
            Insertion { init: false, index, containers: sidecars },
        ]
    }
}

fn too_old(name: &str, since: u32, cluster: &Cluster) -> Invalid {
    Invalid::new(
        name,
        format_args!("needs Kubernetes 1.{since} or later; this is 1.{}", cluster.minor_version),
    )
}

fn shutdown_grace(reader: &Reader<'_>, chart: u32, native: bool) -> Result<u32, Invalid> {
    let Some(seconds) = reader.annotations.number::<u32>(SHUTDOWN_GRACE)? else {
        // A native sidecar gets a shorter default grace period. Otherwise a half-closed connection could delay the completion of every Job.
        let is_default = chart == sidecar::Lifecycle::default().shutdown_grace_seconds;
        return Ok(if native && is_default { NATIVE_GRACE_SECONDS } else { chart });
    };
    let of_pod = reader.spec.termination_grace_period_seconds.unwrap_or(DEFAULT_GRACE_SECONDS);
    if i64::from(seconds) > of_pod {
        reader.warn(format_args!(
            "{PREFIX}{SHUTDOWN_GRACE} is cut short by the pod's terminationGracePeriodSeconds, {of_pod}"
        ));
    }
    Ok(seconds)
}

/// Whether the pod was created directly, with neither an owner nor `generateName`. Users rerun `kubectl apply` on such pods, and that fails
/// if injection has changed an immutable field.
fn is_bare(reader: &Reader<'_>) -> bool {
    let metadata = &reader.target.pod.metadata;
    metadata.generate_name.is_none() && metadata.owner_references.as_ref().is_none_or(Vec::is_empty)
}

fn delay(reader: &Reader<'_>, default: u16, cluster: &Cluster) -> Result<i64, Invalid> {
    let grace = reader.spec.termination_grace_period_seconds.unwrap_or(DEFAULT_GRACE_SECONDS).max(0);
    let supported = cluster.minor_version >= SLEEP_SINCE;
    match reader.annotations.number::<u16>(DELAY)?.map(i64::from) {
        Some(0) => Ok(0),
        Some(_) if !supported => Err(too_old(DELAY, SLEEP_SINCE, cluster)),
        Some(seconds) if seconds >= grace => Err(Invalid::new(
            DELAY,
            format_args!("{seconds} must be less than the pod's terminationGracePeriodSeconds, {grace}"),
        )),
        Some(seconds) => Ok(seconds),
        None if supported => {
            // Cap the delay at half the grace period: a pod with a short grace period is meant to stop quickly.
            let seconds = i64::from(default).min(grace / 2);
            let sleeps =
                |app: &Container| app.lifecycle.as_ref().is_none_or(|hooks| hooks.pre_stop.is_none());
            let is_shortened = seconds > 0 && is_bare(reader) && reader.spec.containers.iter().any(sleeps);
            if is_shortened && grace != DEFAULT_GRACE_SECONDS {
                reader.warn(format_args!(
                    "a preStop sleep takes {seconds} s of the pod's terminationGracePeriodSeconds, {grace}; \
                     set {PREFIX}{DELAY} to confirm or change that"
                ));
            }
            Ok(seconds)
        }
        None => Ok(0),
    }
}

fn startup_probe(reader: &Reader<'_>, values: &Values, native: bool) -> Result<Option<Probe>, Invalid> {
    let chart = &values.sidecar_proxy.lifecycle;
    let number =
        |name: &str, default: u16, min: u16| match reader.annotations.number(name)?.unwrap_or(default) {
            value if value < min => Err(Invalid::new(name, format_args!("{value} is less than {min}"))),
            value => Ok(value),
        };
    let failure_seconds = number(
        "sidecar-proxy-startup-failure-seconds",
        values.sidecar_proxy.default_startup_failure_seconds,
        0,
    )?;
    let period = number(PROBE[1], chart.default_sidecar_probe_period_seconds, 1)?;
    let threshold = match failure_seconds {
        0 => chart.default_sidecar_probe_failure_threshold,
        seconds => seconds.div_ceil(period),
    };
    let probe = Probe {
        initial_delay_seconds: Some(
            number(PROBE[0], chart.default_sidecar_initial_probe_check_delay_seconds, 0)?.into(),
        ),
        period_seconds: Some(period.into()),
        failure_threshold: Some(number(PROBE[2], threshold, 1)?.into()),
        timeout_seconds: Some(number(PROBE[3], chart.default_sidecar_probe_check_timeout_seconds, 1)?.into()),
        ..Probe::default()
    };
    if !native && failure_seconds == 0 {
        reader.ignore(&PROBE, "without a native sidecar or sidecar-proxy-startup-failure-seconds");
        return Ok(None);
    }
    Ok(Some(probe))
}
