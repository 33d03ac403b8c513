//! The job that writes the release's ACL objects once the servers have a leader, and the process that repairs them.

use super::{Cluster, is_unknown_token, retry};
use crate::consul::Consul;
use anyhow::{Context as _, Result};
use api_client::{ClientError, Path};
use k8s_core::consul::{Namespace, Policy, PolicyRequest, Role, Token};
use k8s_core::install::CROSS_NAMESPACE_POLICY;
use k8s_core::setup::{
    SecretKey,
    acl::{Acls, AuthMethod, BindingRule, Component, Duty, MANAGED, Repair, Reviewer, rule_changes},
};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json};
use std::time::Duration;
use types::{SecretToken, acl::ANONYMOUS, names::DEFAULT};

/// How long to wait for the servers to start. Provisioning volumes and pulling images can be slow.
const TIMEOUT: Duration = Duration::from_secs(600);
/// The time between two checks of the marks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The plan, with the values that its Secrets had when it was created.
struct Writer<'a> {
    cluster: &'a Cluster,
    plan: &'a Acls,
    consul: Consul,
    own_token: SecretToken,
    methods: Vec<AuthMethod>,
    mark: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StoredMethod {
    #[serde(default)]
    description: String,
}

pub(super) async fn run((cluster, plan): (Cluster, Acls)) -> Result<()> {
    // Wait for the Secrets: when rendered manifests are applied without Helm, the job that creates them runs concurrently.
    retry("writing ACL objects", TIMEOUT, || async {
        Writer::new(&cluster, &plan).await?.write_all().await.map_err(|error| explain(&plan, error))
    })
    .await?;
    tracing::info!("ACLs are set up");
    Ok(())
}

/// Writes the objects again whenever the servers have lost them. Runs until the process is stopped.
pub(super) async fn repair((cluster, plan): (Cluster, Acls)) -> Result<()> {
    let (mut state, mut cached, mut logged) = (Repair::default(), None, String::new());
    loop {
        let pass = async {
            let writer = match cached.take() {
                Some(writer) => writer,
                None => Writer::new(&cluster, &plan).await?,
            };
            state = state.checked(writer.is_marked().await?);
            if state.writes() {
                writer.write_all().await?;
                if state == Repair::Due {
                    tracing::warn!("the servers lacked the release's ACL objects; wrote them again");
                }
                state = state.written();
            }
            // Read the Secrets again only when something is amiss, because the cluster's audit log records each read.
            cached = (state == Repair::Intact).then_some(writer);
            Ok(())
        };
        let failure = pass.await.map_err(|error| format!("{:#}", explain(&plan, error))).err();
        match failure {
            Some(text) if text != logged => {
                tracing::warn!("cannot check or repair the ACL objects; retrying: {text}");
                logged = text;
            }
            None if state == Repair::Intact && !std::mem::take(&mut logged).is_empty() => {
                tracing::info!("the ACL objects are in place");
            }
            _ => {}
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn explain(plan: &Acls, error: anyhow::Error) -> anyhow::Error {
    if is_unknown_token(&error) {
        error.context(format!("the servers do not know the token in {}", plan.token))
    } else {
        error
    }
}

/// The query that selects the datacenter and namespace of an auth method.
fn scope(method: &AuthMethod) -> Vec<(&'static str, String)> {
    let datacenter = method.datacenter.iter().map(|name| ("dc", name.clone()));
    datacenter.chain((method.namespace != DEFAULT).then(|| ("ns", method.namespace.clone()))).collect()
}

impl<'a> Writer<'a> {
    async fn new(cluster: &'a Cluster, plan: &'a Acls) -> Result<Self> {
        let secrets = &cluster.secrets;
        let own_token = secrets.token(Some(&plan.token)).await?;
        let partition = plan.partition.as_deref().unwrap_or(DEFAULT);
        let consul = cluster.consul(&plan.servers, partition, own_token.clone())?;
        let at = |key: &str| SecretKey { name: plan.reviewer_secret.clone(), key: key.to_owned() };
        let reviewer =
            Reviewer { ca_cert: secrets.read(&at("ca.crt")).await?, jwt: secrets.read(&at("token")).await? };
        let methods = plan.auth_methods(&cluster.namespace, &reviewer);
        let mut tokens = Vec::new();
        for at in plan.components.iter().filter_map(|component| component.token.as_ref()) {
            tokens.push(secrets.token(Some(at)).await?);
        }
        let mark = plan.mark(&methods, &tokens);
        Ok(Self { cluster, plan, consul, own_token, methods, mark })
    }

    /// Whether all auth methods carry the mark.
    async fn is_marked(&self) -> Result<bool> {
        for method in &self.methods {
            let path = Path::of("/v1/acl/auth-method/", &method.name);
            let stored = match self.consul.get::<StoredMethod>(path, &scope(method)).await {
                // The method's partition or namespace does not exist.
                Err(error)
                    if matches!(error.downcast_ref(), Some(ClientError::Status { status: 400, .. })) =>
                {
                    None
                }
                outcome => outcome?,
            };
            if stored.is_none_or(|stored| stored.description != self.mark) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn write_all(&self) -> Result<()> {
        let plan = self.plan;
        if let Some(partition) = &plan.partition {
            let consul = self.cluster.consul(&plan.servers, DEFAULT, self.own_token.clone())?;
            consul.ensure_partition(partition).await?;
        }
        self.policy(CROSS_NAMESPACE_POLICY, &plan.discovery_rules(), &[]).await?;
        if plan.namespaces_enabled {
            self.namespace(DEFAULT).await?;
        }
        if plan.anonymous_read {
            let name = plan.global_name("anonymous", "policy");
            self.policy(&name, &plan.discovery_rules(), &[]).await?;
            self.link_token(ANONYMOUS, &name).await?;
        }
        for component in &plan.components {
            self.component(component).await.with_context(|| format!("component {}", component.name))?;
        }
        for method in &self.methods {
            self.auth_method(method).await.with_context(|| format!("auth method {}", method.name))?;
        }
        Ok(())
    }

    async fn component(&self, component: &Component) -> Result<()> {
        let policy = self.plan.global_name(&component.name, "policy");
        self.policy(&policy, &self.plan.rules(component), &self.plan.datacenters(&component.duty)).await?;
        match &component.token {
            Some(at) => self.token(at, &policy, component.duty != Duty::Replication).await,
            None => self.role(&self.plan.global_name(&component.name, "acl-role"), &policy).await,
        }
    }

    /// Reads an ACL policy or role by name. A secondary datacenter queries the primary, because ACL replication may lag.
    async fn find<T: DeserializeOwned>(&self, route: &str, name: &str) -> Result<Option<T>> {
        let query: Vec<_> =
            self.plan.primary.iter().map(|primary| ("dc", primary.datacenter.clone())).collect();
        self.consul.get(Path::of(route, name), &query).await
    }

    async fn save(&self, path: Path, name: &str, body: Value) -> Result<()> {
        self.consul.put(path, &[], &body).await.with_context(|| format!("writing {name:?}"))?;
        Ok(())
    }

    async fn policy(&self, name: &str, rules: &str, datacenters: &[&str]) -> Result<()> {
        let path = match self.find::<Policy>("/v1/acl/policy/name/", name).await? {
            // Never overwrite the cross-namespace policy: all releases share it, and users may have narrowed it.
            Some(existing) if name == CROSS_NAMESPACE_POLICY || existing.rules == rules => return Ok(()),
            Some(existing) => Path::of("/v1/acl/policy/", &existing.id),
            None => "/v1/acl/policy".into(),
        };
        let policy = PolicyRequest { name, description: MANAGED, rules, datacenters };
        self.save(path, name, json!(policy)).await
    }

    async fn role(&self, name: &str, policy: &str) -> Result<()> {
        let Some(mut role) = self.find::<Role>("/v1/acl/role/name/", name).await? else {
            let role = json!({ "Name": name, "Description": MANAGED, "Policies": [{ "Name": policy }] });
            return self.save("/v1/acl/role".into(), name, role).await;
        };
        if role.policies.add_name(policy) {
            self.save(Path::of("/v1/acl/role/", &role.id), name, json!(role)).await?;
        }
        Ok(())
    }

    /// Ensures that an ACL token with `policy` exists. The token's secret ID is the value of the Kubernetes Secret key `at`.
    async fn token(&self, at: &SecretKey, policy: &str, local: bool) -> Result<()> {
        let secret = self.cluster.secrets.token(Some(at)).await?;
        let holder = self.cluster.consul(&self.plan.servers, DEFAULT, secret.clone())?;
        match holder.get::<Token>("/v1/acl/token/self", &[]).await {
            Ok(Some(token)) => self.link_token(&token.accessor_id, policy).await,
            Err(error) if !is_unknown_token(&error) => Err(error),
            _ => {
                let body = json!({
                    "SecretID": secret.expose(),
                    "Description": format!("{MANAGED}: {at}"),
                    "Policies": [{ "Name": policy }],
                    "Local": local,
                });
                self.consul.put("/v1/acl/token", &[], &body).await.map(drop)
            }
        }
    }

    async fn link_token(&self, accessor: &str, policy: &str) -> Result<()> {
        let path = Path::of("/v1/acl/token/", accessor);
        let token: Option<Token> = self.consul.get(path.clone(), &[]).await?;
        let mut token = token.with_context(|| format!("token {accessor} does not exist"))?;
        if token.policies.add_name(policy) {
            self.consul.put(path, &[], &json!(token)).await?;
        }
        Ok(())
    }

    /// Creates a namespace if needed, and lets its tokens discover services in other namespaces.
    async fn namespace(&self, name: &str) -> Result<()> {
        let path = Path::of("/v1/namespace/", name);
        let existing: Option<Namespace> = self.consul.get(path.clone(), &[]).await?;
        let path = if existing.is_some() { path } else { "/v1/namespace".into() };
        let mut namespace = existing.unwrap_or_else(|| Namespace::new(name, None));
        if namespace.add_default_policy(CROSS_NAMESPACE_POLICY) {
            self.consul
                .put(path, &[], &json!(namespace))
                .await
                .with_context(|| format!("writing namespace {name}"))?;
        }
        Ok(())
    }

    async fn auth_method(&self, method: &AuthMethod) -> Result<()> {
        let scope = scope(method);
        if method.namespace != DEFAULT {
            self.namespace(&method.namespace).await?;
        }
        let path = Path::of("/v1/acl/auth-method/", &method.name);
        let exists = self.consul.get::<IgnoredAny>(path.clone(), &scope).await?.is_some();
        self.consul
            .put(
                if exists { path.clone() } else { "/v1/acl/auth-method".into() },
                &scope,
                &json!(method.body),
            )
            .await?;

        let of_method = [scope.as_slice(), &[("authmethod", method.name.clone())]].concat();
        let existing: Vec<BindingRule> =
            self.consul.get("/v1/acl/binding-rules", &of_method).await?.unwrap_or_default();
        let (create, delete) = rule_changes(&method.rules, &existing);
        for rule in create {
            self.consul.put("/v1/acl/binding-rule", &scope, &json!(rule)).await?;
        }
        for id in delete {
            self.consul.delete(Path::of("/v1/acl/binding-rule/", id), &scope).await?;
        }
        self.consul.put(path, &scope, &method.marked(&self.mark)).await.map(drop)
    }
}
