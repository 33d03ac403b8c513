//! Handles peering API requests on the leader.

use crate::{
    context::{Context, new_id},
    dial,
};
use peering::{
    Failure, Health, addresses, check_peer_name, code,
    token::{self, Token},
};
use std::sync::Arc;
use tokio::sync::oneshot;
use types::{
    RequestError, SecretToken, Str,
    command::{Command, CommandResponse},
    peering::{Peering, PeeringAnswer, PeeringCommand, PeeringOp, PeeringRequest, StreamStatus},
    record::Map,
    validate,
};

pub(crate) async fn handle(
    context: &Arc<Context>,
    request: PeeringRequest,
) -> Result<PeeringAnswer, RequestError> {
    if !context.config.enabled {
        return Err(refused(Failure::Disabled));
    }
    let partition = request.partition;
    match request.op {
        PeeringOp::GenerateToken { name, meta, external_addresses } => {
            let local = local_part(context, partition, name, meta)?;
            generate_token(context, local, external_addresses).await.map(PeeringAnswer::Token)
        }
        PeeringOp::Establish { name, token, meta } => {
            let local = local_part(context, partition, name, meta)?;
            // Run in a separate task. A cancelled request could otherwise lose the stream secret, or skip the rollback of the peering
            // record.
            let (shared, (done, result)) = (context.clone(), oneshot::channel());
            context.deps.tasks.spawn_cancellable("establish peering", async move {
                drop(done.send(establish(&shared, local, &token).await));
            });
            result.await.unwrap_or(Err(RequestError::Unknown)).map(|()| PeeringAnswer::Done)
        }
        PeeringOp::Delete { name } => {
            context.write(PeeringCommand::Delete { partition, name }).await.map(|_| PeeringAnswer::Done)
        }
        PeeringOp::Streams => Ok(PeeringAnswer::Streams(streams(context, &partition))),
        PeeringOp::Exchange { id, secret } => exchange(context, id, secret).await.map(PeeringAnswer::Token),
    }
}

fn refused(why: impl ToString) -> RequestError {
    RequestError::Refused(why.to_string().into())
}

/// The error for a wrong or used establishment secret, and for an unknown peering.
pub(crate) fn wrong_secret() -> RequestError {
    refused(Failure::EstablishmentSecret)
}

/// Validates the operator-supplied fields, and builds a peering record from them. Its new ID is ignored if the peering already exists.
fn local_part(context: &Context, partition: Str, name: Str, meta: Map) -> Result<Peering, RequestError> {
    check_peer_name(&name).map_err(RequestError::Refused)?;
    validate::metadata(&meta, false).map_err(|why| refused(format!("meta tags failed validation: {why}")))?;
    if !context.config.connect_enabled {
        return Err(refused(
            "connect.enabled must be set to true in the server's configuration to use peering",
        ));
    }
    Ok(Peering { id: new_id(), name, partition, meta, ..Peering::default() })
}

/// Looks up the ID of a peering that was just written. If the name already existed, the peering has kept its old ID.
fn stored_id(context: &Context, peering: &Peering) -> Result<Str, RequestError> {
    let id = context.store().peering_named(&peering.partition, &peering.name).map(|stored| stored.id.clone());
    id.ok_or_else(|| refused("the peering was deleted meanwhile"))
}

async fn generate_token(
    context: &Context,
    peering: Peering,
    external: Vec<Str>,
) -> Result<SecretToken, RequestError> {
    let servers = context.deps.servers.borrow().clone();
    let token = Token::new(&context.store(), context.remote(&peering.partition), &servers, external);
    let (token, secret) = (token.map_err(RequestError::Refused)?, SecretToken::new(new_id()));
    context
        .write(PeeringCommand::Accept { peering: Box::new(peering.clone()), secret: secret.clone() })
        .await?;
    Ok(Token { peer_id: stored_id(context, &peering)?, secret, ..token }.encode())
}

async fn exchange(
    context: &Context,
    id: Str,
    establishment: SecretToken,
) -> Result<SecretToken, RequestError> {
    // Check the secret before proposing as well as on apply, so that a caller without the secret causes no Raft write.
    if !context
        .store()
        .peering_secrets(&id)
        .is_some_and(|secrets| token::matches(&secrets.establishment, &establishment))
    {
        return Err(wrong_secret());
    }
    let pending = SecretToken::new(new_id());
    match context.write(PeeringCommand::Exchange { id, establishment, pending: pending.clone() }).await {
        Ok(CommandResponse::Bool(true)) => Ok(pending),
        Ok(_) | Err(RequestError::Refused(_)) => Err(wrong_secret()),
        Err(error) => Err(error),
    }
}

/// A guard that marks a peering as being established.
struct Establishing<'a>(&'a Context, (Str, Str));

impl Drop for Establishing<'_> {
    fn drop(&mut self) {
        self.0.establishing.lock().remove(&self.1);
    }
}

async fn establish(context: &Context, local: Peering, token: &SecretToken) -> Result<(), RequestError> {
    let token = Token::decode(token.expose()).map_err(RequestError::Refused)?;
    if token.is_own(&context.store(), &context.config.datacenter) {
        return Err(refused(format!(
            "cannot create a peering within the same cluster {:?}. Refer to the `exported-services` documentation if you want to export \
             between partitions without peering",
            token.server_name.as_str()
        )));
    }
    let Peering { id, name, partition, meta, .. } = local;
    let key = (partition.clone(), name.clone());
    if !context.establishing.lock().insert(key.clone()) {
        return Err(refused(format!("peering {:?} is already being established", name.as_str())));
    }
    let _establishing = Establishing(context, key);
    let peering = Peering { id, name, partition, meta, ..token.peering() };
    let dial =
        |peering: &Peering| Command::Peering(Box::new(PeeringCommand::Dial(Box::new(peering.clone()))));
    let exchange = || dial::exchange(context, &peering, &token.secret);

    let working = {
        let store = context.store();
        let has_secret =
            |id: &str| store.peering_secrets(id).is_some_and(|secrets| !secrets.active.is_empty());
        let stored = store.peering_named(&peering.partition, &peering.name);
        stored.filter(|stored| stored.is_live() && stored.is_dialer() && has_secret(&stored.id)).cloned()
    };
    let result = match &working {
        // Store the peering first, because local gateways derive their route to the peer from the record. As in Consul, the record is kept
        // if the exchange fails.
        None => {
            context.submit(dial(&peering)).await?;
            exchange().await
        }
        // When renewing a working peering, try the new token before overwriting the record. If the local gateways need the new record to
        // route to the peer, store it, try again, and roll back on failure.
        Some(working) => match exchange().await {
            Err(Failure::Network(_) | Failure::Tls(_)) if needs_route(context, working, &peering) => {
                context.submit(dial(&peering)).await?;
                let result = exchange().await;
                if result.is_err() {
                    context.submit(dial(working)).await?;
                }
                result
            }
            result => result,
        },
    };
    let id = stored_id(context, &peering)?;
    let secret = result.map_err(|failure| {
        if let Some(link) = context.link(&id).filter(|_| working.is_none()) {
            link.health.lock().note(&failure, context.now_ms());
        }
        match failure {
            Failure::Peer(code::PERMISSION_DENIED, why) => {
                RequestError::PermissionDenied(format!("a new peering token must be generated: {why}").into())
            }
            failure => refused(format!("failed to exchange peering secret: {failure}. {}", failure.remedy())),
        }
    })?;
    let set_secret = Command::Peering(Box::new(PeeringCommand::SetStreamSecret { id, secret }));
    let commands = working.map(|_| dial(&peering)).into_iter().chain([set_secret]).collect();
    let CommandResponse::Batch(responses) = context.submit(Command::Batch(commands)).await? else {
        return Ok(());
    };
    responses.into_iter().try_for_each(|response| match response {
        CommandResponse::Refused(why) => Err(RequestError::Refused(why)),
        _ => Ok(()),
    })
}

/// Whether replacing the peering `old` with `new` would change how the local mesh gateways route to the peer.
fn needs_route(context: &Context, old: &Peering, new: &Peering) -> bool {
    addresses::through_gateways(&context.store())
        && (&old.peer_server_name, old.dial_addresses()) != (&new.peer_server_name, new.dial_addresses())
}

fn streams(context: &Context, partition: &str) -> Vec<StreamStatus> {
    let store = context.store();
    let status = |peering: &Peering| match context.link(&peering.id) {
        Some(link) => link.health.lock().status(&store, peering),
        None => Health::default().status(&store, peering),
    };
    store.peerings().filter(|peering| peering.partition == partition).map(|peering| status(peering)).collect()
}
