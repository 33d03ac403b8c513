//! Waits for the controller to register the pod, and notices when the registration or the token changes.

use super::{Sidecar, pod::Pod};
use crate::consul::{LoginFailed, TIMEOUT, decode};
use anyhow::{Context as _, Error, Result};
use api_client::{ClientError, Path, Rejection};
use http::Method;
use k8s_core::sidecar::{
    proxy::{Listing, Proxy},
    report::Cause,
};
use poll::{Backoff, Pace, Poller};
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Polling settings. `wait` is also the delay before warning about a missing registration.
const PACE: Pace = Pace {
    wait: Duration::from_secs(10),
    pause: Duration::from_millis(100),
    pause_max: Duration::from_secs(2),
    gap: Duration::from_millis(100),
};
/// How often to repeat the log message that says why the pod is still waiting for its registration.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);
/// The minimum time between two checks of the sidecar's token and registration. `CHECK_INTERVAL` is the maximum.
const CHECK_GAP: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum time until the next check after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The time between two logins whose tokens do not suffice.
const RENEWAL: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(300));

/// Replaces a token that may lack permissions. A token keeps the identity and namespace of its login, which are outdated if it
/// preceded a change of the auth method, as during an upgrade or after a restore.
struct Renewal {
    backoff: Backoff,
    due: Instant,
}

impl Renewal {
    fn new() -> Self {
        let mut backoff = RENEWAL;
        Self { due: Instant::now() + backoff.advance(), backoff }
    }

    /// Logs out if that is due, so that the next request logs in again.
    async fn attempt(&mut self, pod: &Pod) {
        if Instant::now() >= self.due {
            pod.consul.logout().await;
            self.due = Instant::now() + self.backoff.advance();
        }
    }
}

/// Logs in and waits until the pod has a registered proxy that its token is authorized for. Retries forever.
pub(super) async fn wait(pod: &Pod) -> Result<Proxy> {
    tracing::info!(node = pod.node, "waiting for the controller to register this pod");
    let (mut poller, started) = (Poller::new(PACE, rand::random()), Instant::now());
    let mut logged: Option<(String, Instant)> = None;
    let mut renewal = Renewal::new();
    loop {
        let requested_at = Instant::now();
        let (reason, pause) = match read(pod, poller.after()).await {
            Ok((None, index)) => {
                let reason = (started.elapsed() >= PACE.wait).then(|| not_registered(pod));
                let pause = poller.answered(index, requested_at.elapsed()).pause;
                if reason.is_some() {
                    renewal.attempt(pod).await;
                }
                (reason, pause)
            }
            Ok((Some(proxy), _)) => match may_run(pod, &proxy).await {
                Ok(true) => {
                    tracing::info!(service = proxy.service(), proxy = proxy.id(), "the pod is registered");
                    pod.share_proxy_id(proxy.id())?;
                    return Ok(proxy);
                }
                Ok(false) => {
                    renewal.attempt(pod).await;
                    (Some(wrong_identity(&proxy)), poller.failed())
                }
                Err(error) => (Some(explain(&error)), poller.failed()),
            },
            Err(error) => (Some(explain(&error)), poller.failed()),
        };
        if let Some(reason) = reason
            && logged.as_ref().is_none_or(|(last, at)| *last != reason || at.elapsed() >= REMINDER_INTERVAL)
        {
            tracing::warn!("still waiting: {reason}");
            logged = Some((reason, Instant::now()));
        }
        sleep(pause).await;
    }
}

/// Polls the registration, logging in again if the token was deleted or its successor does not suffice. Returns a description of the
/// first change that requires a proxy restart.
pub(super) async fn watch(sidecar: &Sidecar, proxy: &Proxy) -> String {
    let pod = &sidecar.pod;
    let mut token = pod.consul.token().await.ok();
    // Set while the token of a later login is not known to suffice.
    let mut renewal = None;
    loop {
        sleep(CHECK_GAP).await;
        let interval = if sidecar.api_failures.outage().is_some() { RETRY_INTERVAL } else { CHECK_INTERVAL };
        let _periodic = timeout(interval, sidecar.recheck.notified()).await;
        match read(pod, 0).await {
            Ok((Some(now), _)) if now.id() != proxy.id() => {
                return format!("the pod's proxy is now registered as {}", now.id());
            }
            Ok((Some(_), _)) => sidecar.api_failures.clear(),
            Ok((None, _)) => {
                tracing::warn!("this pod is no longer registered, or may not read its registration");
                let (node, namespace) = (&pod.node, &pod.settings.namespace);
                let error = format!("node {node} shows no proxy for this pod in namespace {namespace}");
                sidecar.api_failures.fail(Cause::Unregistered, error);
            }
            Err(error) => {
                tracing::warn!("checking the registration failed: {}", explain(&error));
                sidecar.api_failures.fail(cause(&error), format!("{error:#}"));
            }
        }
        let Ok(current) = pod.consul.token().await else { continue };
        if token.replace(current.clone()).is_some_and(|old| old != current) {
            tracing::info!("the ACL token was deleted or has expired; logged in again");
            // Reconnect, because the open xDS stream still carries the old token.
            sidecar.channel.disconnect().await;
            renewal.get_or_insert_with(Renewal::new);
        }
        if let Some(pending) = &mut renewal {
            match may_run(pod, proxy).await {
                Ok(true) => renewal = None,
                Ok(false) => pending.attempt(pod).await,
                Err(error) => tracing::warn!("checking the new token failed: {}", explain(&error)),
            }
        }
    }
}

/// Returns the pod's proxy and the catalog index. A non-zero `index` makes it a blocking query.
async fn read(pod: &Pod, index: u64) -> Result<(Option<Proxy>, u64)> {
    let query = [
        ("ns", pod.settings.namespace.clone()),
        ("filter", format!("Meta[\"pod-uid\"] == {:?}", pod.uid)),
        ("merge-central-config", String::new()),
        ("index", index.to_string()),
        ("wait", format!("{}s", PACE.wait.as_secs())),
    ];
    let path = Path::of("/v1/catalog/node-services/", &pod.node);
    let answer = pod.consul.call(Method::GET, path, &query, None, TIMEOUT).await?;
    let index = answer.index;
    let listing = decode::<Option<Listing>>(answer)?.unwrap_or_default();
    let proxy = Proxy::find(listing, &pod.uid, pod.settings.service.as_deref());
    Ok((proxy.context("decoding the pod's registration")?, index))
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Authorization {
    allow: bool,
}

/// Whether the pod's token is authorized to run this proxy. Being able to read the proxy is not enough: tokens can usually read other
/// services' proxies too.
async fn may_run(pod: &Pod, proxy: &Proxy) -> Result<bool> {
    if pod.settings.login.is_none() {
        return Ok(true);
    }
    let question = json!([{ "Resource": "service", "Segment": proxy.service(), "Access": "write" }]);
    let query = [("ns", pod.settings.namespace.clone())];
    let answer =
        pod.consul.call(Method::POST, "/v1/internal/acl/authorize", &query, Some(&question), TIMEOUT);
    let [Authorization { allow }] = decode::<[_; 1]>(answer.await?)?;
    Ok(allow)
}

fn not_registered(pod: &Pod) -> String {
    let hidden = match pod.settings.login {
        Some(_) => {
            " If it is registered, the pod's ACL token cannot read it: check that the ServiceAccount is named like the service."
        }
        None => "",
    };
    format!(
        "node {} has no proxy for this pod in namespace {}. Check the pod's events (kubectl describe pod) and that the \
         connect-injector is running. A copy by `kubectl debug` needs --keep-annotations.{hidden}",
        pod.node, pod.settings.namespace
    )
}

fn wrong_identity(proxy: &Proxy) -> String {
    let service = proxy.service();
    let advice = match proxy.is_gateway() {
        true => "Check the binding rule and the policy of the gateway's ServiceAccount.".to_owned(),
        false => format!(
            "The pod's ServiceAccount must be named {service:?}, like the service, or have that name in its annotation consul.hashicorp.com/service-name."
        ),
    };
    format!("the pod's ACL token lacks service:write on {service:?}. {advice}")
}

/// What a failed request says about the proxy. Servers without a leader count as unreachable, whatever was asked.
pub(super) fn cause(error: &Error) -> Cause {
    match error.downcast_ref::<ClientError>() {
        Some(ClientError::Status { status: 429 | 503, .. }) => Cause::Unreachable,
        Some(ClientError::Status { body, .. }) if body.contains("No cluster leader") => Cause::Unreachable,
        Some(ClientError::Status { status, body }) if error.is::<LoginFailed>() => {
            let lacks_method = body.contains("auth method") && body.contains("not found");
            let lacks_reviewer = body.contains("the Kubernetes API returned");
            if *status == 403 && !lacks_method && !lacks_reviewer {
                Cause::LoginRefused
            } else {
                Cause::Login
            }
        }
        Some(refusal) if refusal.rejection() == Some(Rejection::NamespaceNotFound) => Cause::Unregistered,
        Some(ClientError::Status { status: 401 | 403, .. }) => Cause::Denied,
        _ => Cause::Unreachable,
    }
}

/// Formats an error with its likely cause.
fn explain(error: &Error) -> String {
    let text = format!("{error:#}");
    let cause = match error.downcast_ref::<ClientError>() {
        Some(ClientError::Network { .. }) => {
            "the servers are unreachable. Check that they are running, and their address and CA certificate"
        }
        Some(ClientError::Status { status: 401 | 403, .. }) if error.is::<LoginFailed>() => {
            "the login was refused. The pod needs a ServiceAccount that a binding rule matches: one named like the \
             service, not \"default\""
        }
        Some(refusal) if refusal.rejection() == Some(Rejection::InvalidBindName) => {
            "the ServiceAccount's name is not a valid service identity. Annotate it with consul.hashicorp.com/service-name, \
             using only lower-case letters, digits, '-' and '_', and recreate the pod"
        }
        Some(ClientError::Status { .. }) if error.is::<LoginFailed>() => {
            "the login failed. The auth method or the pod's namespace may not exist yet. After a restore, \
             the Deployment server-acl-repair or `helm upgrade --reuse-values` writes the auth method again"
        }
        _ => return text,
    };
    format!("{cause} ({text})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_login_is_explained_whatever_its_context() {
        let refusal = |status, body: &str| Error::new(ClientError::Status { status, body: body.to_owned() });
        for (status, body, cause) in [
            (403, "Permission denied", "the login was refused"),
            (500, "invalid bind name: \"a.b\"", "the ServiceAccount's name"),
            (500, "other", "the login failed"),
        ] {
            let error =
                refusal(status, body).context(LoginFailed { method: "m".to_owned() }).context("reading");
            assert!(explain(&error).starts_with(cause), "{error:#}");
        }
        assert!(explain(&refusal(403, "Permission denied")).starts_with("Unexpected response code"));
        let login =
            |status, body| cause(&refusal(status, body).context(LoginFailed { method: "m".to_owned() }));
        assert_eq!(
            [login(500, "lookup failed"), login(500, "No cluster leader")],
            [Cause::Login, Cause::Unreachable]
        );
        let refused = [login(403, "auth method \"m\" not found"), login(403, "Permission denied")];
        assert_eq!(refused, [Cause::Login, Cause::LoginRefused]);
    }
}
