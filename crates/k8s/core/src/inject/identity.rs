//! The sidecar's ACL login: its token, and validation of the pod's ServiceAccount.

use super::{Injector, Refusal, reader::Reader};
use crate::{
    annotations::PREFIX,
    install::{Login, NamespaceMapping},
    registration,
};
use k8s_openapi::api::core::v1::{Pod, SecretVolumeSource, Volume, VolumeMount};
use types::{acl::builtin::is_identity_name, names::DEFAULT, validate};

const TOKEN_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The service account token of one sidecar.
#[derive(Clone, Debug)]
pub(super) struct Token {
    pub(super) mount: VolumeMount,
    /// The volume to add. `None` if the sidecar uses the pod's own service account token.
    pub(super) volume: Option<Volume>,
}

pub(super) fn login(injector: &Injector) -> Option<Login> {
    let namespace = match &injector.namespaces {
        NamespaceMapping::Single(name) if name != DEFAULT => Some(name.clone()),
        _ => None,
    };
    Some(Login { method: injector.auth_method.clone()?, datacenter: None, namespace })
}

pub(super) fn service_of_account(name: &str) -> Result<String, Refusal> {
    match registration::is_service_name(name) {
        true => Ok(name.to_owned()),
        false => Err(Refusal::Spec(format!(
            "the annotation {PREFIX}service-name of the pod's ServiceAccount is not a service name: {name:?}"
        ))),
    }
}

/// Returns the service account token that each sidecar logs in with. Empty when ACLs are off.
pub(super) fn tokens(
    injector: &Injector,
    reader: &Reader<'_>,
    services: &[String],
) -> Result<Vec<Token>, Refusal> {
    if injector.auth_method.is_none() {
        return Ok(Vec::new());
    }
    let account = reader.spec.service_account_name.as_deref().filter(|name| !name.is_empty());
    let account = account.unwrap_or("default");
    let own = || {
        let mounts =
            reader.spec.containers.iter().flat_map(|container| container.volume_mounts.iter().flatten());
        let mount = mounts.into_iter().find(|mount| mount.mount_path == TOKEN_DIR).ok_or_else(|| {
            Refusal::Spec(format!(
                "ACLs are enabled, but the pod does not mount the token of its ServiceAccount {account:?}, \
                 which the sidecar needs to log in; set automountServiceAccountToken to true, or mount a projected \
                 serviceAccountToken at {TOKEN_DIR}"
            ))
        })?;
        Ok(Token { mount: mount.clone(), volume: None })
    };
    if services.len() > 1 {
        services.iter().try_for_each(|service| check_name(injector, service, "rename the service"))?;
        let token = |(position, service): (usize, &String)| match service == account {
            true => own(),
            false => Ok(from_secret(position, service)),
        };
        return services.iter().enumerate().map(token).collect();
    }
    check_account(injector, reader, account, services.first())?;
    Ok(vec![own()?])
}

/// Mounts a token from the Secret named after `service`. Multi-port pods need this, as a pod has only one ServiceAccount.
fn from_secret(position: usize, service: &str) -> Token {
    let name = format!("consul-service-account-{position}");
    let secret = SecretVolumeSource { secret_name: Some(service.to_owned()), ..Default::default() };
    Token {
        mount: VolumeMount {
            name: name.clone(),
            mount_path: format!("/consul/serviceaccount-{service}"),
            read_only: Some(true),
            ..Default::default()
        },
        volume: Some(Volume { name, secret: Some(secret), ..Default::default() }),
    }
}

/// Rejects a pod if the chart's binding rule would not grant it its service identity.
fn check_account(
    injector: &Injector,
    reader: &Reader<'_>,
    account: &str,
    service: Option<&String>,
) -> Result<(), Refusal> {
    let values = &injector.values;
    if !injector.checks_accounts() {
        return Ok(());
    }
    let identity = reader.target.account_service_name.unwrap_or(account);
    let remedy = format!(
        "annotate the ServiceAccount {account:?} with a name such as {PREFIX}service-name={}",
        suggestion(identity)
    );
    check_name(injector, identity, &remedy)?;
    let reason = if identity == "default"
        && registration::excludes_default_account(&values.acl_binding_rule_selector)
    {
        let name = service.unwrap_or(&reader.spec.containers[0].name);
        format!(
            "ACLs are enabled, and the ServiceAccount \"default\" cannot log in; create a ServiceAccount with the \
             name of the service, such as {name:?}, and set it as the pod's serviceAccountName"
        )
    } else if let Some(service) = service.filter(|service| *service != identity) {
        check_name(injector, service, &format!("set {PREFIX}connect-service to {identity:?}"))?;
        format!(
            "ACLs are enabled, and {PREFIX}connect-service is {service:?}, but the ServiceAccount {account:?} logs \
             in as the service {identity:?}; use the same name, or annotate the ServiceAccount with \
             {PREFIX}service-name={service}"
        )
    } else {
        return Ok(());
    };
    Err(Refusal::Spec(reason))
}

/// Rejects a service name that is invalid for an ACL service identity.
fn check_name(injector: &Injector, name: &str, remedy: &str) -> Result<(), Refusal> {
    if is_identity_name(name) || !injector.checks_accounts() {
        return Ok(());
    }
    Err(Refusal::Spec(format!(
        "ACLs are enabled, and no sidecar can log in as {name:?}: a service identity has only lower-case letters, \
         digits, '-' and '_', and begins and ends with a letter or digit; {remedy}"
    )))
}

fn suggestion(name: &str) -> String {
    name.to_ascii_lowercase().replace('.', "-").trim_matches(['-', '_']).to_owned()
}

/// Returns the pod's Consul namespace. An invalid name is rejected, because the sidecar would wait forever for the namespace.
pub(super) fn namespace(injector: &Injector, kubernetes_namespace: &str) -> Result<String, Refusal> {
    let name = injector.namespaces.of(kubernetes_namespace);
    validate::owner_name("Consul namespace", &name).map_err(|reason| {
        Refusal::Spec(format!(
            "{reason}; use another Kubernetes namespace, or change connectInject.consulNamespaces"
        ))
    })?;
    Ok(name)
}

/// Returns the pod with the service account token mount that the API server adds before it calls webhooks.
pub(super) fn with_default_token(pod: &Pod) -> Pod {
    let mut pod = pod.clone();
    let spec = pod.spec.as_mut().filter(|spec| spec.automount_service_account_token != Some(false));
    if let Some(container) = spec.and_then(|spec| spec.containers.first_mut()) {
        let mounts = container.volume_mounts.get_or_insert_default();
        if mounts.iter().all(|mount| mount.mount_path != TOKEN_DIR) {
            let name = "kube-api-access".to_owned();
            mounts.push(VolumeMount { name, mount_path: TOKEN_DIR.to_owned(), ..Default::default() });
        }
    }
    pod
}
