//! Floods of the HTTP API over HTTP/2.

use super::{
    Caller,
    stream::{Encoded, count},
};
use crate::client::Head;
use anyhow::Result;
use bytes::Bytes;
use futures_util::future::join_all;
use h2::client::SendRequest;

/// Sends the requests of all `callers` on one connection until it ends.
pub(super) async fn requests(callers: &mut [Caller<'_>], requests: &[Encoded]) -> Result<()> {
    let (client, connection) = callers[0].http2().handshake(callers[0].connect_tls().await?).await?;
    let streams = callers.iter_mut().map(|caller| repeat(caller, client.clone(), requests));
    tokio::select! {
        ended = connection => Ok(ended?),
        _never = join_all(streams) => Ok(()),
    }
}

async fn repeat(caller: &mut Caller<'_>, client: SendRequest<Bytes>, requests: &[Encoded]) {
    let mut index = 0;
    loop {
        let request = &requests[(caller.n + caller.round) % requests.len()];
        // An impatient reader, or the agent, resets only this stream.
        if once(caller, client.clone(), request, &mut index).await.is_err() {
            tokio::time::sleep(super::RECONNECT).await;
        }
    }
}

async fn once(
    caller: &mut Caller<'_>,
    client: SendRequest<Bytes>,
    request: &Encoded,
    index: &mut u64,
) -> Result<()> {
    caller.begin(request.bytes()).await;
    let uri = format!("https://flood{}", request.target(*index));
    let head = http::Request::builder().method(request.method.as_str()).uri(uri);
    let head = request.headers.iter().fold(head, |head, (name, value)| head.header(*name, value));
    let (response, mut upload) =
        client.ready().await?.send_request(head.body(())?, request.body.is_empty())?;
    if !request.body.is_empty() {
        upload.send_data(request.body.clone(), true)?;
    }
    let (head, mut body) = caller.response(async { Ok(response.await?) }).await?.into_parts();
    let lines =
        head.headers.iter().map(|(name, value)| format!("{name}: {}\n", value.to_str().unwrap_or_default()));
    let head = Head::parse(&format!("HTTP/2 {}\n{}", head.status, lines.collect::<String>()))?;
    *index = head.index.max(*index);
    if head.status != 200 {
        count(caller, &head, &body.data().await.and_then(Result::ok).unwrap_or_default());
        return Ok(());
    }
    count(caller, &head, &[]);
    while let Some(part) = body.data().await.transpose()? {
        caller.took(part.len()).await;
        body.flow_control().release_capacity(part.len())?;
    }
    Ok(())
}
