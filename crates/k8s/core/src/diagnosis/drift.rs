//! Compares the settings that a proxy's pod was created with to those that a new pod would get.
//!
//! This needs no answer from the sidecar, so it covers sidecars of every version, and pods that are not ready.

use super::{Finding, pods, sidecars};
use crate::{
    annotations::Annotations,
    install::{Install, InvalidValue, Login, Servers},
    registration::PodRef,
    sidecar::Settings,
};
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;
use types::names::DEFAULT;

const ROLL: &str = "for example with `kubectl rollout restart`";

/// What a release gives to new proxies, and whether its servers still accept those without a login or TLS.
pub(super) struct Current<'a> {
    install: &'a Install,
    pod_login: Option<Login>,
    permits_anonymous: bool,
    permits_plaintext: bool,
    redirects: bool,
}

/// The effect of one outdated setting.
enum Effect {
    /// The proxy no longer follows its configuration.
    Broken,
    /// It follows until the stage of this chart value is `enforce`.
    UntilEnforced(&'static str),
    /// It follows under this condition.
    While(&'static str),
    /// It follows, but calls can go around it.
    Bypassed,
}

fn or_default(name: &str) -> &str {
    if name.is_empty() { DEFAULT } else { name }
}

fn method(login: &Login) -> String {
    format!("{}/{}", or_default(login.namespace.as_deref().unwrap_or_default()), login.method)
}

fn address(servers: &Servers) -> String {
    let mut hosts = servers.hosts.clone();
    hosts.sort();
    let name = servers.server_name.as_ref().map(|name| format!(", as {name}")).unwrap_or_default();
    format!("{} (ports {} and {}{name})", hosts.join(", "), servers.http_port, servers.grpc_port)
}

impl<'a> Current<'a> {
    pub(super) fn new(install: &'a Install, pod_login: Option<Login>) -> Result<Self, InvalidValue> {
        let is_permissive = |path| install.section::<String>(path).map(|stage| stage == "permissive");
        Ok(Self {
            install,
            pod_login,
            permits_anonymous: is_permissive("global.acls.stage")?,
            permits_plaintext: is_permissive("global.tls.stage")?,
            redirects: install.section("connectInject.transparentProxy.defaultEnabled")?,
        })
    }

    /// One finding for all outdated settings of the pod's proxies: an error if a proxy no longer follows its configuration.
    pub(super) fn compare(
        &self,
        pod: &Pod,
        namespace_labels: Option<&BTreeMap<String, String>>,
    ) -> Option<Finding> {
        let mut all = Vec::from_iter(sidecars::settings(pod).flat_map(|own| self.differences(pod, &own)));
        all.extend(self.of_redirection(pod, namespace_labels));
        let is_broken = all.iter().any(|(_, effect)| matches!(effect, Effect::Broken));
        all.retain(|(_, effect)| !is_broken || matches!(effect, Effect::Broken));
        let (mut sentences, mut stages) = (Vec::new(), Vec::new());
        for (difference, effect) in all {
            let sentence = match effect {
                Effect::Broken => format!("{difference}."),
                Effect::Bypassed => {
                    format!("{difference}, so calls to its Service bypass its proxy and intentions.")
                }
                Effect::While(condition) => format!("{difference}, so its proxy follows only {condition}."),
                Effect::UntilEnforced(value) => {
                    stages.push(value);
                    format!("{difference}, so its proxy follows only while {value} is permissive.")
                }
            };
            if !sentences.contains(&sentence) {
                sentences.push(sentence);
            }
        }
        if sentences.is_empty() {
            return None;
        }
        let (object, problem) = (sidecars::object(&PodRef::of(pod)), sentences.join(" "));
        Some(if is_broken {
            let problem =
                format!("{problem} Its proxy keeps serving, but misses changes of intentions and instances.");
            Finding::error(&object, problem, sidecars::RECREATE)
        } else if stages.is_empty() {
            Finding::warning(&object, problem, sidecars::RECREATE)
        } else {
            Finding::warning(&object, problem, format!("Recreate the pod before enforcing, {ROLL}."))
        })
    }

    fn differences(&self, pod: &Pod, own: &Settings) -> Vec<(String, Effect)> {
        let install = self.install;
        // The chart's own gateways log in as components, and their values choose their namespace.
        let is_component = !matches!(pods::proxy_kind(pod), Some("sidecar" | "api-gateway"));
        let of_components = Login { method: install.component_auth_method(), ..Login::default() };
        let login = if is_component {
            install.login.as_ref().and(Some(&of_components))
        } else {
            self.pod_login.as_ref()
        };
        let moved = |what: &str, own: &str, current: &str| {
            let (own, current) = (or_default(own), or_default(current));
            let text =
                || format!("The pod was created for the {what} {own}, and the release now uses {current}");
            (!own.eq_ignore_ascii_case(current)).then(|| (text(), Effect::Broken))
        };
        let namespace = install.namespaces.of(pods::names(pod).0);
        let all = [
            self.of_login(own.login.as_ref(), login),
            self.of_servers(&own.servers),
            moved("partition", &own.partition, &install.partition),
            moved("Consul namespace", &own.namespace, &namespace).filter(|_| !is_component),
        ];
        all.into_iter().flatten().collect()
    }

    fn of_redirection(
        &self,
        pod: &Pod,
        namespace_labels: Option<&BTreeMap<String, String>>,
    ) -> Option<(String, Effect)> {
        let chosen = [pod.metadata.annotations.as_ref(), namespace_labels]
            .into_iter()
            .find_map(|settings| Annotations(settings).boolean("transparent-proxy").ok().flatten());
        let lacks_it = pods::proxy_kind(pod) == Some("sidecar")
            && sidecars::settings(pod).any(|own| own.redirect.is_none());
        let text = "The pod was created without transparent proxy, which new pods now get";
        (lacks_it && chosen.unwrap_or(self.redirects)).then(|| (text.to_owned(), Effect::Bypassed))
    }

    fn of_login(&self, own: Option<&Login>, current: Option<&Login>) -> Option<(String, Effect)> {
        const UNTIL_LOGIN: Effect =
            Effect::While("until it has to log in again, as after a restart of its container");
        match (own.map(method), current.map(method)) {
            (None, Some(_)) => Some((
                "The pod was created without ACLs and does not log in".to_owned(),
                if self.permits_anonymous {
                    Effect::UntilEnforced("global.acls.stage")
                } else {
                    Effect::Broken
                },
            )),
            (Some(_), None) => {
                Some(("The pod was created with ACLs, which are now off".to_owned(), UNTIL_LOGIN))
            }
            (Some(own), Some(current)) if own != current => Some((
                format!("The pod logs in with the auth method {own}, and the release now uses {current}"),
                Effect::While("while the former accepts it"),
            )),
            _ => None,
        }
    }

    fn of_servers(&self, own: &Servers) -> Option<(String, Effect)> {
        let current = &self.install.servers;
        match (own.tls, current.tls) {
            (false, true) => Some((
                "The pod was created without TLS, which the servers now use".to_owned(),
                if self.permits_plaintext {
                    Effect::UntilEnforced("global.tls.stage")
                } else {
                    Effect::Broken
                },
            )),
            (true, false) => {
                Some(("The pod was created with TLS, which is now off".to_owned(), Effect::Broken))
            }
            _ => {
                let (own, current) = (address(own), address(current));
                let text = format!("The pod dials {own}, and the release now uses {current}");
                (own != current).then_some((text, Effect::While("while the former leads to the servers")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        annotations::{MANAGED_BY, MANAGER, key},
        diagnosis::{Severity, pods::Diagnoser},
        inject::{Cluster, Injector, Target},
        install::NamespaceMapping,
    };
    use serde_json::{Value, from_value, json};

    const STAGES: [&str; 3] = ["off", "permissive", "enforce"];

    fn release(acls: &str, tls: &str, namespaces: &NamespaceMapping) -> Install {
        let has_tls = tls != "off";
        let http_port = if has_tls { 8501 } else { 8500 };
        Install {
            full_name: "consul".to_owned(),
            partition: "default".to_owned(),
            servers: Servers {
                hosts: vec!["servers".to_owned()],
                http_port,
                tls: has_tls,
                ..Servers::default()
            },
            login: (acls != "off").then(Login::default),
            namespaces: namespaces.clone(),
            values: json!({ "global": { "acls": { "stage": acls }, "tls": { "stage": tls } } }),
            ..Install::default()
        }
    }

    /// A pod as the webhook of `install` admits it.
    fn injected(install: &Install) -> Pod {
        let mount = json!({ "name": "token", "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount" });
        let document = json!({
            "metadata": { "name": "web", "namespace": "shop", "annotations": { key("connect-inject"): "true" } },
            "spec": { "serviceAccountName": "web", "containers": [{ "name": "web", "volumeMounts": [mount] }] },
        });
        let pod = from_value(document).unwrap();
        let target = Target {
            pod: &pod,
            namespace: "shop",
            namespace_labels: None,
            account_service_name: None,
            quotas: None,
        };
        Injector::new(install).unwrap().inject(&target, &Cluster::default()).unwrap().pod
    }

    fn compare(install: &Install, pod: &Pod) -> Option<Finding> {
        Diagnoser::new(install, None, &[], &[]).unwrap().outdated_settings(pod)
    }

    #[test]
    fn every_change_of_a_release_names_the_pods_that_it_outdates() {
        let mirror = |prefix: &str| NamespaceMapping::Mirror { prefix: prefix.to_owned() };
        let single = |name: &str| NamespaceMapping::Single(name.to_owned());
        let mappings = [NamespaceMapping::Off, single("default"), single("shop"), mirror(""), mirror("k8s-")];
        let stages = STAGES.into_iter().flat_map(|acls| STAGES.map(|tls| (acls, tls)));
        let all =
            Vec::from_iter(stages.flat_map(|(acls, tls)| mappings.iter().map(move |one| (acls, tls, one))));
        for &(old_acls, old_tls, old_mapping) in &all {
            let pod = injected(&release(old_acls, old_tls, old_mapping));
            for &(acls, tls, mapping) in &all {
                let lacks =
                    [(old_acls, acls), (old_tls, tls)].map(|(old, new)| (old == "off").then_some(new));
                let is_broken = lacks.contains(&Some("enforce"))
                    || (old_tls != "off" && tls == "off")
                    || old_mapping.of("shop") != mapping.of("shop");
                let is_pending = lacks.contains(&Some("permissive"));
                let method_moves = (*old_mapping == single("shop")) != (*mapping == single("shop"));
                let is_fragile = old_acls != "off" && (acls == "off" || method_moves);
                let expected = match is_broken {
                    true => Some(Severity::Error),
                    false => (is_pending || is_fragile).then_some(Severity::Warning),
                };
                let found = compare(&release(acls, tls, mapping), &pod);
                let case =
                    format!("{old_acls} {old_tls} {old_mapping:?} to {acls} {tls} {mapping:?}: {found:?}");
                assert_eq!(found.as_ref().map(|one| one.severity), expected, "{case}");
                let Some(found) = found else { continue };
                assert_eq!(found.object, "Pod shop/web");
                assert_eq!(found.remedy.contains("before enforcing"), is_pending && !is_broken, "{case}");
            }
        }
    }

    #[test]
    fn a_pod_is_named_if_it_lacks_the_transparent_proxy_that_it_would_get() {
        let with = |is_on: bool| Install {
            values: json!({ "connectInject": { "transparentProxy": { "defaultEnabled": is_on } } }),
            ..release("off", "off", &NamespaceMapping::Off)
        };
        for (was_on, is_on) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut pod = injected(&with(was_on));
            let found = compare(&with(is_on), &pod).map(|found| found.severity);
            assert_eq!(found, (is_on && !was_on).then_some(Severity::Warning));
            pod.metadata
                .annotations
                .get_or_insert_default()
                .insert(key("transparent-proxy"), was_on.to_string());
            assert!(compare(&with(is_on), &pod).is_none());
        }
    }

    #[test]
    fn a_gateway_of_the_chart_is_compared_as_a_component() {
        let install = release("enforce", "off", &NamespaceMapping::Mirror { prefix: String::new() });
        let gateway = |patch: Value| {
            let login = json!({ "method": "consul-k8s-component-auth-method" });
            let mut settings = json!({ "servers": install.servers, "namespace": "edge", "login": login });
            json_patch::merge(&mut settings, &patch);
            let env = json!([{ "name": "PRAETOR_SIDECAR", "value": settings.to_string() }]);
            let pod = json!({
                "metadata": { "labels": { key(MANAGED_BY): MANAGER }, "annotations": { key("gateway-kind"): "ingress-gateway" } },
                "spec": { "containers": [{ "name": "gateway", "env": env }] },
            });
            compare(&install, &from_value(pod).unwrap()).map(|found| found.severity)
        };
        assert_eq!(gateway(json!({})), None);
        assert_eq!(gateway(json!({ "login": null })), Some(Severity::Error));
        assert_eq!(gateway(json!({ "partition": "team" })), Some(Severity::Error));
        assert_eq!(gateway(json!({ "servers": { "hosts": ["old"] } })), Some(Severity::Warning));
    }
}
