//! `login -type oidc`: the user authenticates in a browser, which is redirected with an authorization code to a local callback
//! listener.

use super::{Context, Failure, LoggedIn};
use api_client::{
    ClientError,
    blocking::{Client, Params},
};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::json;
use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    thread,
    time::Duration,
};

/// The default of `-oidc-callback-listen-addr`.
pub(super) const LISTEN: &str = "localhost:8550";
const PATH: &str = "/oidc/callback";
/// The maximum size of the request line and headers, in bytes.
const LINE_MAX: u64 = 64 << 10;
/// The read timeout of a callback connection. Some browsers open connections that they never use.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct Begun {
    #[serde(rename = "AuthURL")]
    url: String,
}

/// The provider's callback request.
struct Callback {
    state: String,
    code: String,
    /// The browser's connection, which is waiting for the result page.
    stream: TcpStream,
}

/// Runs the browser login, and returns the new token's secret.
pub(super) fn log_in(session: &mut Context<'_, '_>, client: &Client) -> Result<String, Failure> {
    let given = session.flags.text("oidc-callback-listen-addr");
    let address = if given.is_empty() { LISTEN } else { given }.to_owned();
    let listener = TcpListener::bind(&address)
        .map_err(|e| Failure::new(format!("Error listening for the browser on {address}: {e}")))?;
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
    let (sender, receiver) = sync_channel(1);
    thread::Builder::new()
        .name("browser".into())
        .spawn(move || serve(&listener, &sender))
        .map_err(|e| Failure::new(format!("Error listening for the browser: {e}")))?;
    let mut callback = wait_for_callback(&receiver)?;
    let callback_request = json!({
        "AuthMethod": method, "State": callback.state, "Code": callback.code, "ClientNonce": nonce, "Meta": meta,
    });
    let token = client
        .post("/v1/acl/oidc/callback", client.scoped(Params::new()), callback_request.to_string())
        .and_then(|a| a.json::<LoggedIn>());
    let text = if token.is_ok() { "You are logged in" } else { "Login failed: see the terminal for details" };
    // Ignore the error if the browser has disconnected.
    let _ = page(&mut callback.stream, "200 OK", &format!("{text}. This page can be closed."));
    token.map(|token| token.secret_id).map_err(failed)
}

fn wait_for_callback(receiver: &Receiver<Result<Callback, String>>) -> Result<Callback, Failure> {
    match receiver.recv() {
        Ok(Ok(callback)) => Ok(callback),
        Ok(Err(reason)) => Err(Failure::new(format!("Error logging in: the provider refused: {reason}"))),
        Err(_gone) => Err(Failure::new("Error listening for the browser")),
    }
}

/// Opens the agent's URL in a browser, but only if it is HTTP or HTTPS. Failures are ignored, because the URL is also printed.
fn open(url: &str) {
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return;
    }
    let _ = platform::process::open_browser(url);
}

/// Serves each connection on its own thread, so that an idle connection cannot block the callback.
fn serve(listener: &TcpListener, sender: &SyncSender<Result<Callback, String>>) {
    for stream in listener.incoming().flatten() {
        let sender = sender.clone();
        let _ = thread::Builder::new().name("browser-request".into()).spawn(move || {
            if let Ok(Some(found)) = read_callback(stream) {
                // Only the first callback is used.
                let _ = sender.try_send(found);
            }
        });
    }
}

/// Reads a request and returns the callback's result. Any other request gets a 404 and yields `None`.
fn read_callback(mut stream: TcpStream) -> io::Result<Option<Result<Callback, String>>> {
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    let mut reader = BufReader::new(stream.try_clone()?.take(LINE_MAX));
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let mut header = line.clone();
    while !header.trim().is_empty() {
        header.clear();
        reader.read_line(&mut header)?;
    }
    let target = line.split(' ').nth(1).unwrap_or("");
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    if path != PATH || !line.starts_with("GET ") {
        page(&mut stream, "404 Not Found", "Not found.")?;
        return Ok(None);
    }
    let mut all = parameters(query);
    let mut take = |name: &str| all.remove(name).unwrap_or_default();
    let (state, code, error) = (take("state"), take("code"), take("error"));
    if state.is_empty() || code.is_empty() {
        page(&mut stream, "400 Bad Request", "You are not logged in: see the terminal for details.")?;
        let reason = format!("{error} {}", take("error_description"));
        return Ok(Some(Err(if error.is_empty() {
            "it sent no code".to_owned()
        } else {
            reason.trim().to_owned()
        })));
    }
    Ok(Some(Ok(Callback { state, code, stream })))
}

fn parameters(query: &str) -> BTreeMap<String, String> {
    let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (decode(name), decode(value))).collect()
}

fn page(stream: &mut impl Write, status: &str, text: &str) -> io::Result<()> {
    let body = format!("<!DOCTYPE html><meta charset=\"utf-8\"><title>Praetor</title><p>{text}</p>\n");
    write!(
        stream,
        "HTTP/1.1 {status}\r\nContent-Type: text/html; charset=utf-8\r\nContent-Length: {}\r\n\
         Cache-Control: no-store\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}
