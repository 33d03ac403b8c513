//! Carries `demo kill` and `demo start` to the running demo, over HTTP with its management token.

use crate::{Error, client::Http, directory::MANAGEMENT_TOKEN, layout::CONTROL, ports, server};
use http::StatusCode;
use http_endpoint::{Response, TEXT, response};
use runtime::Tasks;
use std::{io::ErrorKind, path::Path};
use tokio::sync::{mpsc, oneshot};
use types::SecretToken;

const QUEUE: usize = 8;

/// What to do with a process of the running demo.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Kills the named process with SIGKILL. `leader` stands for the leader of the primary datacenter.
    Kill(String),
    /// Starts the named process again, or all that have ended.
    Start(Option<String>),
}

impl Action {
    fn path(&self) -> String {
        match self {
            Self::Kill(name) => format!("/kill/{name}"),
            Self::Start(Some(name)) => format!("/start/{name}"),
            Self::Start(None) => "/start".to_owned(),
        }
    }

    fn from_path(path: &str) -> Option<Self> {
        let name = |prefix| path.strip_prefix(prefix).map(str::to_owned);
        let all = || (path == "/start").then_some(Self::Start(None));
        name("/kill/")
            .map(Self::Kill)
            .or_else(|| name("/start/").map(|name| Self::Start(Some(name))))
            .or_else(all)
    }
}

/// An action, and the channel for the report of what was done.
pub(crate) type Request = (Action, oneshot::Sender<Result<String, Error>>);

pub(crate) async fn send(directory: &Path, action: &Action, tasks: &Tasks) -> Result<String, Error> {
    let not_running = || Error::NotRunning(directory.to_owned());
    let path = directory.join(MANAGEMENT_TOKEN);
    let token = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Err(not_running()),
        other => SecretToken::new(other.map_err(Error::io(format!("read {}", path.display())))?.trim()),
    };
    match Http::new(CONTROL, Some(&token), tasks)?.post(&action.path()).await {
        Ok((200, report)) => Ok(report),
        Ok((403, _)) => Err(not_running()),
        Ok((_, reason)) => Err(Error::Refused(reason)),
        Err(_) if tokio::net::TcpStream::connect(CONTROL).await.is_err() => Err(not_running()),
        Err(error) => {
            Err(Error::Refused(format!("The demo does not answer. It may still be starting.\n{error}")))
        }
    }
}

pub(crate) async fn listen(
    management: &SecretToken,
    tasks: &Tasks,
) -> Result<mpsc::Receiver<Request>, Error> {
    let listener = ports::listen(CONTROL).await?;
    let (sender, receiver) = mpsc::channel(QUEUE);
    let token = management.clone();
    tasks.spawn_cancellable("control", async move {
        server::accept(&listener, |request| respond(request, &token, &sender)).await;
    });
    Ok(receiver)
}

async fn respond(
    request: http_endpoint::Request,
    token: &SecretToken,
    supervisor: &mpsc::Sender<Request>,
) -> Response {
    let given = request.headers().get("x-consul-token").and_then(|value| value.to_str().ok());
    if given.is_none_or(|given| SecretToken::new(given) != *token) {
        return response(StatusCode::FORBIDDEN, TEXT, "Permission denied");
    }
    let Some(action) = Action::from_path(request.uri().path()) else {
        return response(StatusCode::NOT_FOUND, TEXT, "Unknown action");
    };
    let (reply, report) = oneshot::channel();
    // If the supervisor has ended, `reply` is dropped, which the receiver notices.
    let _stopping = supervisor.send((action, reply)).await;
    match report.await {
        Ok(Ok(report)) => response(StatusCode::OK, TEXT, report),
        Ok(Err(error)) => response(StatusCode::CONFLICT, TEXT, error.to_string()),
        Err(_) => response(StatusCode::SERVICE_UNAVAILABLE, TEXT, "The demo is stopping."),
    }
}
