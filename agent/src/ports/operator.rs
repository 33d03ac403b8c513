//! Raft, autopilot and keyring.

use crate::agent::Agent;
use gossip_driver::GossipHandle;
use http_api::port::{OperatorPort, PeerSelector, PortError, PortFuture, RaftConfiguration, RaftServer};
use membership::members::partitions::node_name;
use raft::ServerId;
use rpc::message::{DeskAnswer, DeskRequest, KeyringOp, KeyringPool};
use types::{RequestError, SecretToken, Str, Tenancy};

impl Agent {
    /// The node name of the server with this ID.
    fn name_of_server(&self, id: &str) -> Option<Str> {
        // Servers of other datacenters are in the WAN pool, under their long names.
        let wan = self.gossip.wan.as_ref().map(GossipHandle::members);
        let members = self.gossip.members.local();
        let found =
            members.iter().chain(wan.iter().flat_map(|wan| wan.iter())).find(|m| m.tag("id") == id)?;
        let long = found.name.strip_suffix(&format!(".{}", found.tag("dc")));
        Some(Str::new(long.unwrap_or_else(|| node_name(found))))
    }
}

impl OperatorPort for Agent {
    fn federation(
        &self,
        datacenter: Option<&str>,
        here: bool,
        token: SecretToken,
    ) -> PortFuture<'_, rpc::message::FederationView> {
        let datacenter = datacenter.map(Str::new);
        Box::pin(async move { Ok(self.service.federation(datacenter.as_deref(), here, &token).await?) })
    }

    fn formats(
        &self,
        datacenter: Option<&str>,
        token: SecretToken,
    ) -> PortFuture<'_, rpc::message::FormatReport> {
        let datacenter = datacenter.map(Str::new);
        Box::pin(async move {
            let mut report = self.service.formats(datacenter.as_deref(), &token).await?;
            for server in &mut report.servers {
                if let Some(name) = self.name_of_server(&server.name) {
                    server.name = name;
                }
            }
            report.servers.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(report)
        })
    }

    fn top(
        &self,
        datacenter: Option<&str>,
        token: SecretToken,
    ) -> PortFuture<'_, Vec<rpc::message::ServerTop>> {
        let datacenter = datacenter.map(Str::new);
        Box::pin(async move { Ok(self.service.top(datacenter.as_deref(), &token).await?) })
    }

    fn examine(&self, token: SecretToken) -> PortFuture<'_, http_api::port::Examination> {
        Box::pin(async move { Self::examine(self, &token).await })
    }

    fn note_pods(&self, partition: &str, audit: http_api::port::PodAudit) -> Result<(), &'static str> {
        if self.server.is_none() {
            return Err("only a server accepts reports of pods, because no examination asks a client agent");
        }
        self.doctor
            .note_pods(partition, audit)
            .then_some(())
            .ok_or("too many Kubernetes releases report to this server")
    }

    fn raft_leader(&self, datacenter: Option<&str>) -> PortFuture<'_, Str> {
        let dc = datacenter.map(Str::new);
        Box::pin(async move {
            Ok(self
                .service
                .status(dc.as_deref())
                .await?
                .leader
                .map(|a| Str::from(a.to_string()))
                .unwrap_or_default())
        })
    }

    fn raft_peers(&self, datacenter: Option<&str>) -> PortFuture<'_, Vec<Str>> {
        let dc = datacenter.map(Str::new);
        Box::pin(async move {
            Ok(self
                .service
                .status(dc.as_deref())
                .await?
                .peers
                .iter()
                .map(|a| Str::from(a.to_string()))
                .collect())
        })
    }

    fn raft_voters(&self) -> Option<Vec<Str>> {
        Some(
            self.raft()?
                .membership()
                .voters()
                .map(|server| Str::from(server.peer.addr.to_string()))
                .collect(),
        )
    }

    fn raft_configuration(
        &self,
        datacenter: Option<&str>,
        stale: bool,
        token: SecretToken,
    ) -> PortFuture<'_, RaftConfiguration> {
        let dc = datacenter.map(Str::new);
        Box::pin(async move {
            let found = if stale {
                self.service.stale_raft_configuration(dc.as_deref(), &token).await?
            } else {
                self.service.raft_configuration(dc.as_deref(), &token).await?
            };
            Ok(RaftConfiguration {
                index: found.index,
                servers: found
                    .servers
                    .into_iter()
                    .map(|s| {
                        let id = ServerId(s.id).to_string();
                        RaftServer {
                            node: self.name_of_server(&id).unwrap_or_else(|| Str::new_static("(unknown)")),
                            id: Str::from(id),
                            address: Str::from(s.address.to_string()),
                            leader: s.leader,
                            voter: s.voter,
                            last_index: s.last_index,
                        }
                    })
                    .collect(),
            })
        })
    }

    fn raft_remove_peer(
        &self,
        datacenter: Option<&str>,
        peer: PeerSelector,
        token: SecretToken,
    ) -> PortFuture<'_, ()> {
        let dc = datacenter.map(Str::new);
        Box::pin(async move {
            let dc = dc.as_deref();
            let servers = self.service.raft_configuration(dc, &token).await?.servers;
            let found = servers.iter().find(|s| match &peer {
                PeerSelector::Id(id) => ServerId(s.id).to_string() == id.to_lowercase(),
                PeerSelector::Address(addr) => s.address.to_string() == **addr,
            });
            match (found, peer) {
                (Some(server), _) => Ok(self.service.remove_server(dc, &token, server.id).await?),
                (None, PeerSelector::Id(id)) => Err(PortError::Failed(Str::from(format!(
                    "id \"{id}\" was not found in the Raft configuration"
                )))),
                (None, PeerSelector::Address(a)) => Err(PortError::Failed(Str::from(format!(
                    "address \"{a}\" was not found in the Raft configuration"
                )))),
            }
        })
    }

    fn raft_transfer_leader(&self, id: Option<&str>, token: SecretToken) -> PortFuture<'_, ()> {
        let to = id.map(str::parse::<ServerId>).transpose();
        Box::pin(async move {
            let to = to.map_err(|e| PortError::Failed(Str::from(e.to_string())))?;
            Ok(self.service.transfer_leader(&token, to.map(|id| id.0)).await?)
        })
    }

    fn autopilot(
        &self,
        datacenter: Option<&str>,
        token: SecretToken,
    ) -> PortFuture<'_, rpc::report::AutopilotReport> {
        let dc = datacenter.map(Str::new);
        Box::pin(async move { Ok(self.service.autopilot(dc.as_deref(), &token).await?) })
    }

    fn keyring(
        &self,
        op: KeyringOp,
        here: bool,
        only: Option<Tenancy>,
        token: SecretToken,
    ) -> PortFuture<'_, Vec<KeyringPool>> {
        Box::pin(async move {
            let own = Str::new(self.base.config.load().node.datacenter.as_str());
            if here {
                return Ok(vec![self.gossip.local_keyring(&own, &op).await]);
            }
            // Servers are in the pool that all datacenters share, and know the others.
            // This lookup comes first: once a pool has changed, no error may replace the results.
            let mut others = self.service.datacenters().await?;
            others.retain(|dc| !dc.eq_ignore_ascii_case(&own));
            let mut out = self.keyring_at(None, &own, &token, op.clone(), only.as_ref()).await;
            // Concurrently, so that the timeouts of unreachable datacenters do not add up.
            let remote =
                others.iter().map(|dc| self.keyring_at(Some(dc), dc, &token, op.clone(), only.as_ref()));
            out.extend(futures_util::future::join_all(remote).await.into_iter().flatten());
            match only {
                Some(only) if out.is_empty() => Err(PortError::Failed(Str::from(format!(
                    "partition {:?} has no gossip pool",
                    only.partition()
                )))),
                _ => Ok(out),
            }
        })
    }
}

impl Agent {
    /// Has a server show or change the keys of its datacenter, and those that all share if it is the own one (`None`).
    async fn keyring_at(
        &self,
        datacenter: Option<&str>,
        name: &str,
        token: &SecretToken,
        op: KeyringOp,
        only: Option<&Tenancy>,
    ) -> Vec<KeyringPool> {
        let wan = datacenter.is_none();
        let request = match only {
            Some(only) => DeskRequest::PartitionKeyring { partition: Str::new(only.partition()), op, wan },
            None => DeskRequest::Keyring { op, wan },
        };
        let error = match self.service.desk(datacenter, token, request).await {
            Ok(DeskAnswer::Keyring(pools)) => return pools,
            Ok(_) | Err(RequestError::Malformed(_)) => {
                "its servers do not understand this yet: upgrade them".into()
            }
            Err(e) => Str::from(e.to_string()),
        };
        vec![KeyringPool { datacenter: Str::new(name), error, ..KeyringPool::default() }]
    }
}
