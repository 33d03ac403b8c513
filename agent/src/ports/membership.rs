//! Identity, members, joining, leaving, reloading.

use crate::{agent::Agent, convert, stats};
use gossip_driver::{ForceLeaveError, GossipHandle};
use http_api::port::{
    AgentTokenKind, MembershipPort, PortError, PortFuture, SelfConfig, SelfInfo, VersionInfo, XdsPorts,
};
use membership::formats;
use types::{API_LEVEL, SecretToken, Str, Tenancy, member::Member};

fn failed(e: impl ToString) -> PortError {
    PortError::Failed(Str::from(e.to_string()))
}

/// Makes a member of the pool leave; whether it was a member.
async fn leave_pool(pool: &GossipHandle, node: &str, prune: bool) -> Result<bool, PortError> {
    match pool.force_leave(node, prune).await {
        Ok(()) => Ok(true),
        Err(ForceLeaveError::UnknownMember(_)) => Ok(false),
        Err(other @ ForceLeaveError::Shutdown) => Err(failed(other)),
    }
}

impl MembershipPort for Agent {
    fn self_info(&self) -> SelfInfo {
        let config = self.base.config.load();
        let mut debug_config = config::debug_config(&config);
        debug_config["NodeID"] = serde_json::json!(self.base.node_id);
        SelfInfo {
            config: SelfConfig {
                datacenter: Str::new(config.node.datacenter.as_str()),
                primary_datacenter: Str::new(config.node.primary_datacenter.as_str()),
                node_name: config.node.name.0.clone(),
                node_id: self.base.node_id.clone(),
                partition: match config.node.tenancy.is_default() {
                    true => Str::default(),
                    false => Str::new(config.node.tenancy.partition()),
                },
                revision: Str::new_static(stats::REVISION),
                server: config.server,
                version: Str::new_static(API_LEVEL),
                build_date: Str::new_static(cli::BUILD_DATE),
            },
            debug_config,
            coord: self.gossip.members.pool().coordinate().map_or(serde_json::Value::Null, |c| {
                serde_json::json!({ "Vec": c.vec, "Error": c.error, "Adjustment": c.adjustment, "Height": c.height })
            }),
            member: Some(formats::shown(self.gossip.members.pool().local_member())),
            stats: self.stats(),
            meta: convert::node_meta(&config),
            xds: (config.net.ports.grpc.is_some() || config.net.ports.grpc_tls.is_some()).then(|| XdsPorts {
                plaintext: config.net.ports.grpc.map_or(-1, i64::from),
                tls: config.net.ports.grpc_tls.map_or(-1, i64::from),
            }),
        }
    }

    fn version(&self) -> VersionInfo {
        VersionInfo {
            sha: Str::new_static(stats::REVISION),
            build_date: Str::new_static(cli::BUILD_DATE),
            human_version: Str::new_static(API_LEVEL),
        }
    }

    fn host(&self) -> PortFuture<'_, serde_json::Value> {
        let now = self.base.world.clock.unix_ms();
        Box::pin(async move { stats::host(now).map_err(failed) })
    }

    fn members(&self, wan: bool) -> Option<Vec<Member>> {
        if !wan {
            return Some(self.gossip.members.all().iter().cloned().map(formats::shown).collect());
        }
        let pool = self.gossip.wan.as_ref()?;
        Some(pool.members().iter().cloned().map(federation::names::shown).map(formats::shown).collect())
    }

    fn is_strict(&self) -> bool {
        *self.strict.borrow()
    }

    fn join(&self, address: &str, wan: bool) -> PortFuture<'_, ()> {
        let target = address.to_owned();
        Box::pin(async move {
            let pool = match (wan, &self.server) {
                (false, _) => return self.gossip.join_lan(&[target]).await.map(drop).map_err(failed),
                (true, None) => return Err(failed("Must be a server to join WAN cluster")),
                (true, Some(server)) if server.dialer.is_some() => {
                    let why = "WAN join is disabled when wan federation via mesh gateways is enabled";
                    return Err(failed(why));
                }
                (true, Some(_)) => {
                    self.gossip.wan.as_ref().ok_or_else(|| failed("WAN gossip is disabled"))?
                }
            };
            pool.join(&[target]).await.map_err(failed)?;
            Ok(())
        })
    }

    fn leave(&self) -> PortFuture<'_, ()> {
        Box::pin(async move {
            self.leave_gracefully().await;
            self.milestones.left.trigger();
            Ok(())
        })
    }

    fn force_leave(
        &self,
        node: &str,
        partition: Option<Tenancy>,
        prune: bool,
        wan: bool,
    ) -> PortFuture<'_, ()> {
        let node = node.to_owned();
        Box::pin(async move {
            let wan_pool = self.gossip.wan.as_ref();
            if !wan {
                // The WAN pool knows the servers of this datacenter by their long names.
                let suffix = format!(".{}", self.base.config.load().node.datacenter);
                let long = if node.ends_with(&suffix) { node.clone() } else { node.clone() + &suffix };
                let wan_pool = wan_pool.filter(|_| partition.as_ref().is_none_or(Tenancy::is_default));
                let mut found = false;
                for pool in self.gossip.pools_with(&node, partition).map_err(failed)? {
                    found |= leave_pool(&pool, &node, prune).await?;
                }
                if let Some(pool) = wan_pool {
                    found |= leave_pool(pool, &long, prune).await?;
                }
                return if found {
                    Ok(())
                } else {
                    Err(failed(format!("agent: No node found with name '{node}'")))
                };
            }
            let pool = match (&self.server, wan_pool) {
                (None, _) => {
                    return Err(failed("Must be a server to force-leave a node from the WAN cluster"));
                }
                (Some(_), None) => return Err(failed("WAN gossip is disabled")),
                (Some(_), Some(pool)) => pool,
            };
            if leave_pool(pool, &node, prune).await? {
                Ok(())
            } else {
                // The name that it was not found by is the LAN name, and there is none.
                Err(failed("agent: No node found with name ''"))
            }
        })
    }

    fn reload(&self) -> PortFuture<'_, ()> {
        Box::pin(async move { self.reload_config().await.map_err(failed) })
    }

    fn datacenters(&self) -> PortFuture<'_, Vec<Str>> {
        Box::pin(async move { Ok(self.service.datacenters().await?.into_iter().map(|dc| dc.0).collect()) })
    }

    fn set_token(&self, kind: AgentTokenKind, token: SecretToken) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let for_files = self.base.tokens.files();
            let saved = self.base.tokens.set(kind, token).await;
            saved.map_err(|e| failed(format!("failed to persist the token, nothing was changed: {e}")))?;
            self.local.replace_file_token(&for_files, &self.base.tokens.files());
            self.use_tokens();
            Ok(())
        })
    }
}
