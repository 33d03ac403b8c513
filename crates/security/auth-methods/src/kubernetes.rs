//! The `kubernetes` auth method, which verifies service account tokens with the `TokenReview` API.

use crate::{Identity, jwt::Parts, method::Kubernetes};
use cloud_credentials::{Fetch, FetchResponse, Request, quoted};
use serde_json::{Value, json};
use types::Str;

/// The annotation that overrides a service account's name.
const ANNOTATION: &str = "consul.hashicorp.com/service-name";

/// Verifies a service account token. Returns its identity and, with `MapNamespaces`, the namespace for the new ACL token.
pub(crate) async fn identify(
    method: &Kubernetes,
    bearer: &str,
    fetch: &dyn Fetch,
) -> Result<(Identity, Option<String>), String> {
    // Check only the JWT's structure. TokenReview decides validity, whatever the algorithm.
    Parts::read(bearer).map_err(|e| format!("failed to parse and validate JWT: {e}"))?;
    let review = json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": bearer},
    });
    let path = "/apis/authentication.k8s.io/v1/tokenreviews";
    let failed = |e: String| format!("lookup failed: {e}");
    let review = call_api(method, fetch, "POST", path, review.to_string()).await.map_err(failed)?;
    let status = &review["status"];
    if let Some(error) = status["error"].as_str().filter(|e| !e.is_empty()) {
        return Err(failed(quoted(error)));
    }
    if status["authenticated"] != true {
        return Err(failed("service account jwt not valid".to_owned()));
    }
    let user: Vec<&str> = status["user"]["username"].as_str().unwrap_or_default().split(':').collect();
    let ["system", "serviceaccount", namespace, account] = user[..] else {
        return Err(failed("username returned is not a service account".to_owned()));
    };
    // Validate both names, because they are interpolated into a URL path.
    if ![namespace, account].iter().all(|name| is_name(name)) {
        return Err(failed("username returned is not a service account".to_owned()));
    }
    let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}");
    let found = call_api(method, fetch, "GET", &path, String::new()).await;
    let found = found.map_err(|e| format!("annotation lookup failed: {e}"))?;
    let name_override = found["metadata"]["annotations"][ANNOTATION].as_str().filter(|name| !name.is_empty());
    let uid = status["user"]["uid"].as_str().unwrap_or_default();
    let attributes = [("namespace", namespace), ("name", name_override.unwrap_or(account)), ("uid", uid)];
    let texts =
        attributes.map(|(name, value)| (Str::from(format!("serviceaccount.{name}")), Str::new(value)));
    let bound = method.map_namespaces.then(|| format!("{}{namespace}", method.namespace_prefix));
    Ok((Identity { texts: texts.into(), ..Identity::default() }, bound))
}

fn is_name(name: &str) -> bool {
    let is_letter = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'.');
    name.starts_with(|c: char| c != '.') && name.bytes().all(is_letter)
}

async fn call_api(
    method: &Kubernetes,
    fetch: &dyn Fetch,
    verb: &'static str,
    path: &str,
    body: String,
) -> Result<Value, String> {
    let headers = vec![
        ("Authorization".to_owned(), format!("Bearer {}", method.account.expose())),
        ("Content-Type".to_owned(), "application/json".to_owned()),
        ("Accept".to_owned(), "application/json".to_owned()),
    ];
    let url = format!("{}{path}", method.host.trim_end_matches('/'));
    let request = Request { method: verb, url, headers, body, authorities: method.authorities.clone() };
    let FetchResponse { status, body, .. } = fetch.fetch(request).await.map_err(|e| e.to_string())?;
    let read = serde_json::from_str::<Value>(&body);
    if !(200..300).contains(&status) {
        let message = read.ok().and_then(|v| v["message"].as_str().map(quoted)).unwrap_or_default();
        return Err(format!("the Kubernetes API returned status {status} {message}").trim_end().to_owned());
    }
    read.map_err(|e| format!("the Kubernetes API returned invalid JSON: {e}"))
}
