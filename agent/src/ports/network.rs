//! User events and network coordinates.

use crate::{agent::Agent, events};
use http_api::port::{IdPort, NetworkPort, PortError, PortFuture};
use rpc::message::{DeskAnswer, DeskRequest};
use runtime::BoxFuture;
use std::sync::Arc;
use types::{
    RequestError, SecretToken, Str, Tenancy,
    coordinate::{CoordinateRow, DatacenterCoordinates},
    event::UserEvent,
    member::MemberStatus,
};

impl Agent {
    /// Asks a server to broadcast an event to the agents of `partition`.
    async fn fire_on_server(
        &self,
        datacenter: Option<&str>,
        partition: &Tenancy,
        event: &UserEvent,
        token: &SecretToken,
    ) -> Result<DeskAnswer, RequestError> {
        let in_default_pool = || self.service.desk(datacenter, token, DeskRequest::Fire(event.clone()));
        if partition.is_default() {
            return in_default_pool().await;
        }
        let request =
            DeskRequest::FireInPartition { partition: Str::new(partition.partition()), event: event.clone() };
        let answer = self.service.desk(datacenter, token, request).await;
        // A server of an earlier release cannot decode this request. Fire the event in the default gossip pool instead, the only pool that
        // it has.
        if matches!(answer, Err(RequestError::Malformed(_))) {
            return in_default_pool().await;
        }
        let pool = self.gossip.members.pool();
        let has_clients =
            || pool.members().iter().any(|m| m.status == MemberStatus::Alive && m.tenancy() == *partition);
        if datacenter.is_none() && pool.partition().is_none() && has_clients() {
            return in_default_pool().await.or(answer);
        }
        answer
    }
}

impl NetworkPort for Agent {
    fn fire_event(
        &self,
        datacenter: Option<&str>,
        partition: Tenancy,
        event: UserEvent,
        token: SecretToken,
    ) -> PortFuture<'_, UserEvent> {
        let datacenter = datacenter.map(Str::new);
        let event = UserEvent { id: self.fresh_id(), ..event };
        Box::pin(async move {
            let failed = |text: String| PortError::Failed(Str::from(text));
            events::check(&event).map_err(failed)?;
            let pool = self.gossip.members.pool();
            let is_own = datacenter.is_none() && partition == self.base.config.load().node.tenancy;
            if is_own && pool.partition().is_some() != partition.is_default() {
                events::fire(&pool, &event).map_err(failed)?;
            } else {
                self.fire_on_server(datacenter.as_deref(), &partition, &event, &token).await?;
            }
            if is_own {
                self.events.wait_processed(&event.id).await;
            }
            Ok(event)
        })
    }

    fn events(&self) -> Vec<Arc<UserEvent>> {
        self.events.all()
    }

    fn events_changed(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.events.arrival())
    }

    fn update_coordinate(
        &self,
        datacenter: Option<&str>,
        row: CoordinateRow,
        token: SecretToken,
    ) -> PortFuture<'_, ()> {
        let datacenter = datacenter.map(Str::new);
        Box::pin(async move {
            self.service.desk(datacenter.as_deref(), &token, DeskRequest::Coordinate(row)).await?;
            Ok(())
        })
    }

    fn wan_coordinates(&self) -> PortFuture<'_, Vec<DatacenterCoordinates>> {
        Box::pin(async move {
            match self.service.desk(None, &SecretToken::default(), DeskRequest::WanCoordinates).await? {
                DeskAnswer::WanCoordinates(all) => Ok(all),
                DeskAnswer::Ok | DeskAnswer::Keyring(_) => {
                    Err(RequestError::Malformed(Str::new_static("coordinates expected")).into())
                }
            }
        })
    }
}
