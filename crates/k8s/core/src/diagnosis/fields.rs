//! Warns about pod fields whose behaviour changes in the mesh.

use super::{Finding, pods, sidecars::settings};
use crate::{
    annotations::{Annotations, PREFIX},
    inject::{BEFORE_INIT, Qos, is_own_container, is_restartable},
    sidecar::{INIT_UID, Redirect, UID},
};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};

/// Programs that are commonly run to test whether a TCP port is open.
const PORT_TESTERS: [&str; 6] = ["nc", "ncat", "netcat", "telnet", "socat", "wait4x"];
/// Substrings of a command line or image name that suggest a TCP port test.
const PORT_TESTS: [&str; 4] = ["/dev/tcp/", "tcp://", "wait-for", "wait_for"];

/// Returns a warning for each pod field whose behaviour the mesh changes. `is_redirected` returns whether an inbound port accepts
/// only mTLS.
pub(super) fn changed(pod: &Pod, is_redirected: &dyn Fn(u16) -> bool) -> Vec<Finding> {
    let (Some(spec), Some(settings)) = (&pod.spec, settings(pod).next()) else { return Vec::new() };
    let (namespace, name) = pods::names(pod);
    let mut fields = Fields { spec, object: format!("Pod {namespace}/{name}"), findings: Vec::new() };
    fields.qos_class();
    fields.operating_system();
    if let Some(redirect) = &settings.redirect {
        // Do not warn about the start order if the user has chosen it explicitly with this annotation.
        if Annotations(pod.metadata.annotations.as_ref()).text(BEFORE_INIT).is_none() {
            fields.waiting_init_containers();
        }
        for container in pods::containers(pod).filter(|container| is_own_container(container)) {
            fields.user(container, running_user(pod, container), redirect);
            fields.host_ports(container, is_redirected);
        }
    }
    fields.findings
}

struct Fields<'a> {
    spec: &'a PodSpec,
    object: String,
    findings: Vec<Finding>,
}

impl Fields<'_> {
    fn warn(&mut self, problem: impl Into<String>, remedy: String) {
        self.findings.push(Finding::warning(&self.object, problem, remedy));
    }

    fn qos_class(&mut self) {
        let mut own = self.spec.clone();
        own.containers.retain(is_own_container);
        own.init_containers.get_or_insert_default().retain(is_own_container);
        if Qos::of(&own) == Qos::Guaranteed && Qos::of(self.spec) != Qos::Guaranteed {
            self.warn(
                "The sidecar changes the pod's QoS class from Guaranteed to Burstable.",
                format!(
                    "Set connectInject.sidecarProxy.guaranteedResources, or {PREFIX}sidecar-proxy-cpu-limit and -memory-limit \
                     with equal or no requests."
                ),
            );
        }
    }

    fn operating_system(&mut self) {
        if let Some(os) = self.spec.os.as_ref().filter(|os| os.name != "linux") {
            self.warn(
                format!("The pod has os.name {}, but the sidecar runs only on Linux.", os.name),
                format!("Set {PREFIX}connect-inject to \"false\"."),
            );
        }
    }

    fn waiting_init_containers(&mut self) {
        let init_containers = self.spec.init_containers.iter().flatten();
        let redirected = init_containers.skip_while(|container| is_own_container(container));
        for container in redirected.filter(|c| is_own_container(c) && !is_restartable(c) && seems_to_wait(c))
        {
            self.warn(
                format!(
                    "If init container {:?} waits for a TCP port, it passes at once: the proxy accepts every connection.",
                    container.name
                ),
                format!("Set {PREFIX}{BEFORE_INIT} to \"false\", or to \"true\" if it waits for a response."),
            );
        }
    }

    fn user(&mut self, container: &Container, running: Option<i64>, redirect: &Redirect) {
        let of_pod = self.spec.security_context.as_ref().and_then(|context| context.run_as_user);
        let own = container.security_context.as_ref().and_then(|context| context.run_as_user);
        let is_reserved = |user: &i64| [UID, INIT_UID].map(i64::from).contains(user);
        if let Some(user) = own.or(of_pod).or(running).filter(is_reserved)
            && !redirect.exclude_uids.contains(&user.to_string())
        {
            self.warn(
                format!("Container {:?} runs as user {user}, which is reserved for the mesh.", container.name),
                format!("Set another runAsUser or, to bypass the proxy, list it in {PREFIX}transparent-proxy-exclude-uids."),
            );
        }
    }

    fn host_ports(&mut self, container: &Container, is_redirected: &dyn Fn(u16) -> bool) {
        for port in container.ports.iter().flatten() {
            let is_tcp = port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP");
            let target = port.container_port;
            if let Some(host_port @ 1..) = port.host_port
                && is_tcp
                && u16::try_from(target).is_ok_and(is_redirected)
            {
                self.warn(
                    format!("hostPort {host_port} leads to port {target}, which is redirected to the mTLS listener."),
                    format!("To open it to every client, list {target} in {PREFIX}transparent-proxy-exclude-inbound-ports."),
                );
            }
        }
    }
}

/// Returns the UID that the runtime reports for a container. Unlike the pod spec, it reflects the image's `USER`.
fn running_user(pod: &Pod, container: &Container) -> Option<i64> {
    let status = pod.status.as_ref()?;
    let mut statuses = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    let user = statuses.find(|status| status.name == container.name)?.user.as_ref()?;
    Some(user.linux.as_ref()?.uid)
}

/// Guesses from its name, image and command line whether a container waits for a TCP port.
fn seems_to_wait(container: &Container) -> bool {
    let mut texts = container.command.iter().chain(&container.args).flatten().chain(&container.image);
    container.name.contains("wait")
        || texts.any(|text| {
            let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_');
            words.any(|word| PORT_TESTERS.contains(&word))
                || PORT_TESTS.iter().any(|sign| text.contains(sign))
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        inject::SIDECAR,
        sidecar::{Settings, VARIABLE},
    };
    use serde_json::{from_value, json};

    #[test]
    fn an_image_with_the_user_of_the_proxy_is_reported_once_it_runs() {
        let settings = json!(Settings { redirect: Some(Redirect::default()), ..Settings::default() });
        let sidecar =
            json!({ "name": SIDECAR, "env": [{ "name": VARIABLE, "value": settings.to_string() }] });
        for (user, expected) in [(UID, 1), (1000, 0)] {
            let statuses = [(SIDECAR, UID), ("web", user)]
                .map(|(name, uid)| json!({ "name": name, "user": { "linux": { "uid": uid, "gid": 0 } } }));
            let pod = json!({
                "metadata": { "name": "web" },
                "spec": { "containers": [sidecar, { "name": "web" }] },
                "status": { "containerStatuses": statuses },
            });
            assert_eq!(changed(&from_value(pod).unwrap(), &|_| true).len(), expected, "user {user}");
        }
    }
}
