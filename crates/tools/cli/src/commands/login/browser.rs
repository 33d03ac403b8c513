//! `login -type oidc`: the user authenticates in a browser, which is redirected with an authorization code to a local callback
//! listener.

use super::{Context, Failure, LoggedIn};
use api_client::{
    ClientError,
    blocking::{Client, Params},
};
use http::{HeaderValue, Method, StatusCode, header};
use http_endpoint::{Request, Response};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::json;
use std::{cell::OnceCell, collections::BTreeMap};
use tokio::{net::TcpListener, task::block_in_place};

/// The default of `-oidc-callback-listen-addr`.
pub(super) const LISTEN: &str = "localhost:8550";
const PATH: &str = "/oidc/callback";

#[derive(Deserialize)]
struct Begun {
    #[serde(rename = "AuthURL")]
    url: String,
}

/// Runs the browser login, and returns the new token's secret.
pub(super) fn log_in(session: &mut Context<'_, '_>, client: &Client) -> Result<String, Failure> {
    let given = session.flags.text("oidc-callback-listen-addr");
    let address = if given.is_empty() { LISTEN } else { given }.to_owned();
    let listen_failed = |e| Failure::new(format!("Error listening for the browser on {address}: {e}"));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .map_err(listen_failed)?;
    let listener = runtime.block_on(TcpListener::bind(&address)).map_err(listen_failed)?;
    let (method, meta) = (session.flags.text("method").to_owned(), json!(session.flags.map("meta")));
    let nonce = format!("{:032x}", rand::random::<u128>());
    let failed = |e: ClientError| Failure::new(format!("Error logging in: {e}"));
    let auth_request = json!({
        "AuthMethod": method, "RedirectURI": format!("http://{address}{PATH}"), "ClientNonce": nonce, "Meta": meta,
    });
    let auth_response: Begun = client
        .post("/v1/acl/oidc/auth-url", client.scoped(Params::new()), auth_request.to_string())
        .and_then(|a| a.json())
        .map_err(failed)?;
    session.io.say(format!(
        "Log in with your browser. If it does not open automatically, go to\n\n    {}\n",
        auth_response.url
    ));
    open(&auth_response.url);
    let exchange = |state, code| {
        let request =
            json!({ "AuthMethod": method, "State": state, "Code": code, "ClientNonce": nonce, "Meta": meta });
        let response =
            client.post("/v1/acl/oidc/callback", client.scoped(Params::new()), request.to_string());
        response.and_then(|a| a.json::<LoggedIn>()).map(|token| token.secret_id).map_err(failed)
    };
    // Only the first callback counts.
    let outcome = OnceCell::new();
    let respond = |request: Request| {
        if request.uri().path() != PATH || request.method() != Method::GET {
            return page(StatusCode::NOT_FOUND, "Not found.");
        }
        let grant = state_and_code(request.uri().query().unwrap_or_default());
        let status = if grant.is_ok() { StatusCode::OK } else { StatusCode::BAD_REQUEST };
        match outcome.get_or_init(|| grant.and_then(|(state, code)| block_in_place(|| exchange(state, code))))
        {
            Ok(_) => page(status, "You are logged in. This page can be closed."),
            Err(_) => page(status, "You are not logged in: see the terminal for details."),
        }
    };
    runtime.block_on(http_endpoint::serve_until(&listener, respond, || outcome.get().is_some()));
    outcome.into_inner().expect("the server runs until there is an outcome")
}

/// Opens the agent's URL in a browser, but only if it is HTTP or HTTPS. Failures are ignored, because the URL is also printed.
fn open(url: &str) {
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return;
    }
    let _ = platform::process::open_browser(url);
}

fn state_and_code(query: &str) -> Result<(String, String), Failure> {
    let mut parameters = parameters(query);
    let [state, code, error, description] = ["state", "code", "error", "error_description"]
        .map(|name| parameters.remove(name).unwrap_or_default());
    if !state.is_empty() && !code.is_empty() {
        return Ok((state, code));
    }
    let reason =
        if error.is_empty() { "it sent no code".to_owned() } else { format!("{error} {description}") };
    Err(Failure::new(format!("Error logging in: the provider refused: {}", reason.trim())))
}

fn parameters(query: &str) -> BTreeMap<String, String> {
    let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (decode(name), decode(value))).collect()
}

fn page(status: StatusCode, text: &str) -> Response {
    let body = format!("<!DOCTYPE html><meta charset=\"utf-8\"><title>Praetor</title><p>{text}</p>\n");
    let mut response = http_endpoint::response(status, "text/html; charset=utf-8", body);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
