//! Checks that a pod's ServiceAccount can log in as the services that the pod claims.
//!
//! The controller repeats this check of the webhook. A pod can carry the controller's label without having passed the webhook, and its
//! annotations can be edited after admission.

use super::{cluster::Cluster, gateway::Kind, workload::Workload};
use crate::annotations::{Annotations, PREFIX};
use k8s_openapi::api::core::v1::ServiceAccount;
use types::{Str, acl::builtin::is_identity_name, names::DEFAULT};

/// Whether `aclBindingRuleSelector` is the chart's default, which keeps the ServiceAccount `default` from logging in.
pub(crate) fn excludes_default_account(selector: &str) -> bool {
    selector.replace([' ', '"'], "") == "serviceaccount.name!=default"
}

/// The service that a ServiceAccount logs in as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubeAccount(Str);

impl KubeAccount {
    /// Reads the `service-name` annotation, falling back to the ServiceAccount's name.
    pub fn of(account: &ServiceAccount) -> Self {
        let annotated = Annotations(account.metadata.annotations.as_ref()).text("service-name");
        Self(Str::new(annotated.or(account.metadata.name.as_deref()).unwrap_or_default()))
    }
}

/// Why a pod may not be registered under the service names that it claims.
#[derive(Debug)]
pub(super) struct NameError {
    pub(super) reason: String,
    /// Whether the pod stays registered despite this error. It does if it may have logged in before the error arose.
    pub(super) keeps_registered: bool,
}

impl Cluster {
    /// Checks a pod's service name (every name, for a multi-port pod) against the identity of its ServiceAccount.
    pub(super) fn check_names(&self, pod: &Workload, name: &Str) -> Result<(), NameError> {
        // Gateways other than API gateways are exempt: they run in the release's namespace and log in with roles.
        if !self.settings.checks_accounts
            || pod.gateway.as_ref().is_some_and(|gateway| gateway.kind != Kind::Api)
        {
            return Ok(());
        }
        let names = if pod.names.len() > 1 && pod.gateway.is_none() {
            &pod.names[..]
        } else {
            std::slice::from_ref(name)
        };
        let objections = names.iter().filter_map(|name| self.check_name(pod, name).err());
        objections.min_by_key(|name_error| name_error.keeps_registered).map_or(Ok(()), Err)
    }

    fn check_name(&self, pod: &Workload, name: &Str) -> Result<(), NameError> {
        let object = |keeps_registered, reason| Err(NameError { reason, keeps_registered });
        let (namespace, account) = (&pod.pod.namespace, &pod.service_account);
        if !is_identity_name(name) || (name == DEFAULT && self.settings.excludes_default_account) {
            return object(
                false,
                format!(
                    "no ServiceAccount can log in as {name:?}; give the pod one with the name of its service"
                ),
            );
        }
        if !self.accounts_listed {
            return object(
                true,
                "the controller cannot list ServiceAccounts; check its ClusterRole".to_owned(),
            );
        }
        let identity = self.accounts.get(&(namespace.clone(), account.clone())).map(|account| &account.0);
        if identity.unwrap_or(account) == name {
            return Ok(());
        }
        if pod.token_secrets.contains(name) {
            let all = self.accounts.range((namespace.clone(), Str::default())..);
            let mut neighbours = all.take_while(|((of, _), _)| of == namespace);
            return match neighbours.any(|(_, account)| account.0 == *name) {
                true => Ok(()),
                false => object(
                    true,
                    format!("no ServiceAccount in namespace {namespace} logs in as the service {name:?}"),
                ),
            };
        }
        match identity {
            None => object(
                true,
                format!("its ServiceAccount {account:?} does not exist, so it cannot log in as {name:?}"),
            ),
            // A pod whose service has the same name as its ServiceAccount stays registered. It may have logged in before the account was
            // annotated with another service name.
            Some(identity) => object(
                name == account,
                format!(
                    "its ServiceAccount {account:?} logs in as the service {identity:?}, not as {name:?}; correct \
                     {PREFIX}connect-service or the ServiceAccount's {PREFIX}service-name, and recreate the pod"
                ),
            ),
        }
    }
}
