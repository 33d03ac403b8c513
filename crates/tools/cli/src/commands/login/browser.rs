//! `login -type oidc`: the provider asks somebody in a browser, which comes back with a code to an address that this command serves.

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

/// Where the browser comes back to, without `-oidc-callback-listen-addr`.
pub(super) const LISTEN: &str = "localhost:8550";
const PATH: &str = "/oidc/callback";
/// Longest first line of a request, bytes.
const LINE_MAX: u64 = 64 << 10;
/// How long a browser may take over a request. Some open connections that they never use.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct Begun {
    #[serde(rename = "AuthURL")]
    url: String,
}

/// What the provider sends back with the browser.
struct Returned {
    state: String,
    code: String,
    /// The browser, which waits to be told how it went.
    stream: TcpStream,
}

/// Lets somebody log in, and answers the secret of the new token.
pub(super) fn log_in(session: &mut Context<'_, '_>, client: &Client) -> Result<String, Failure> {
    let given = session.flags.text("oidc-callback-listen-addr");
    let address = if given.is_empty() { LISTEN } else { given }.to_owned();
    let listener = TcpListener::bind(&address)
        .map_err(|e| Failure::new(format!("Error listening for the browser on {address}: {e}")))?;
    let (method, meta) = (session.flags.text("method").to_owned(), json!(session.flags.map("meta")));
    let nonce = format!("{:032x}", rand::random::<u128>());
    let failed = |e: ClientError| Failure::new(format!("Error logging in: {e}"));
    let begin = json!({
        "AuthMethod": method, "RedirectURI": format!("http://{address}{PATH}"), "ClientNonce": nonce, "Meta": meta,
    });
    let begun: Begun = client
        .post("/v1/acl/oidc/auth-url", client.scoped(Params::new()), begin.to_string())
        .and_then(|a| a.json())
        .map_err(failed)?;
    session.io.say(format!(
        "Log in with your browser. If it does not open by itself, go to\n\n    {}\n",
        begun.url
    ));
    open(&begun.url);
    let (returns, returned) = sync_channel(1);
    thread::Builder::new()
        .name("browser".into())
        .spawn(move || serve(&listener, &returns))
        .map_err(|e| Failure::new(format!("Error listening for the browser: {e}")))?;
    let mut returned = next(&returned)?;
    let end = json!({
        "AuthMethod": method, "State": returned.state, "Code": returned.code, "ClientNonce": nonce, "Meta": meta,
    });
    let token = client
        .post("/v1/acl/oidc/callback", client.scoped(Params::new()), end.to_string())
        .and_then(|a| a.json::<LoggedIn>());
    let text = if token.is_ok() { "You are logged in" } else { "That did not work: the terminal says why" };
    // A browser that is gone does not matter.
    let _ = page(&mut returned.stream, "200 OK", &format!("{text}. This page can be closed."));
    token.map(|token| token.secret_id).map_err(failed)
}

fn next(returned: &Receiver<Result<Returned, String>>) -> Result<Returned, Failure> {
    match returned.recv() {
        Ok(Ok(returned)) => Ok(returned),
        Ok(Err(why)) => Err(Failure::new(format!("Error logging in: the provider refused: {why}"))),
        Err(_gone) => Err(Failure::new("Error listening for the browser")),
    }
}

/// The address is on the terminal, too, so a machine without a browser is no error. Only pages are opened, whatever an agent says.
fn open(url: &str) {
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return;
    }
    let _ = platform::process::open_browser(url);
}

/// Each connection has a thread of its own: one on which nothing comes must not hold up the one that counts.
fn serve(listener: &TcpListener, returns: &SyncSender<Result<Returned, String>>) {
    for stream in listener.incoming().flatten() {
        let returns = returns.clone();
        let _ = thread::Builder::new().name("browser-request".into()).spawn(move || {
            if let Ok(Some(found)) = answer(stream) {
                // Only the first one counts.
                let _ = returns.try_send(found);
            }
        });
    }
}

/// Reads a request. One that does not come from the provider is answered here.
fn answer(mut stream: TcpStream) -> io::Result<Option<Result<Returned, String>>> {
    stream.set_read_timeout(Some(PATIENCE))?;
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
        page(&mut stream, "404 Not Found", "There is nothing here.")?;
        return Ok(None);
    }
    let mut all = parameters(query);
    let mut take = |name: &str| all.remove(name).unwrap_or_default();
    let (state, code, error) = (take("state"), take("code"), take("error"));
    if state.is_empty() || code.is_empty() {
        page(&mut stream, "400 Bad Request", "You are not logged in: the terminal says why.")?;
        let why = format!("{error} {}", take("error_description"));
        return Ok(Some(Err(if error.is_empty() {
            "it sent no code".to_owned()
        } else {
            why.trim().to_owned()
        })));
    }
    Ok(Some(Ok(Returned { state, code, stream })))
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
