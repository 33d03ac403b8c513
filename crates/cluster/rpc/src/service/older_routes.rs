//! Restricts API gateway routes for agents before format 4, so that they cannot serve requests that a rule denies.

use catalog::{Store, run_query};
use types::{
    entry::EntryKind,
    format::TAGGED,
    legacy::routes::Guarded,
    query::{Query, QueryResult},
};

/// Whether the query can return HTTP routes to an agent older than format 4, such as a gateway's agent or a secondary datacenter's leader.
pub(super) fn are_listed(query: &Query, format: u8) -> bool {
    format < TAGGED
        && matches!(
            query,
            Query::AllConfigEntries | Query::ConfigEntries { kind: Some(EntryKind::HttpRoute), .. }
        )
}

/// Makes routes fail closed for older agents. A route in `result` loses its rules if it shares a listener with any route in `store` that
/// can deny requests.
pub(super) fn close(store: &Store, result: &mut QueryResult) {
    let all = run_query(store, &Query::AllConfigEntries, &[]).0;
    if let (QueryResult::ConfigEntries(listed), QueryResult::ConfigEntries(all)) = (result, all) {
        Guarded::by(listed.iter().chain(&all)).close(listed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Reader as _,
        consensus::Consensus as _,
        message::{Request, Response},
        server::Handler as _,
        service::world::World,
    };
    use types::{
        Tenancy,
        command::Command,
        entry::{ConfigEntry, DirectResponse, EntryBody, HttpRoute, HttpRule, ResourceReference},
        query::QueryOptions,
        record::Namespace,
    };

    fn route(tenancy: Tenancy, direct_response: Option<DirectResponse>) -> Command {
        let mut rule = HttpRule::default();
        rule.filters.policy.direct_response = direct_response;
        let namespace = if tenancy.is_default() { "" } else { "default" }.into();
        let parents = vec![ResourceReference { name: "edge".into(), namespace, ..Default::default() }];
        let body =
            EntryBody::HttpRoute(Box::new(HttpRoute { parents, rules: vec![rule], ..Default::default() }));
        let entry = ConfigEntry { tenancy, body, ..ConfigEntry::new(EntryKind::HttpRoute, "route") };
        Command::ConfigEntrySet { entry: Box::new(entry), cas: None }
    }

    fn rules(result: &QueryResult) -> usize {
        let QueryResult::ConfigEntries(rows) = result else { panic!("{result:?}") };
        let own = rows.iter().find(|row| row.tenancy.is_default()).unwrap();
        let EntryBody::HttpRoute(route) = &own.body else { panic!("{own:?}") };
        route.rules.len()
    }

    #[tokio::test(start_paused = true)]
    async fn only_older_agents_lose_the_routes_beside_a_blocking_one() {
        let world = World::start().await;
        let service = &world.dc1(0).service;
        let shop = Namespace { partition: "default".into(), name: "shop".into(), ..Default::default() };
        let blocking =
            route(Tenancy::new("", "shop"), Some(DirectResponse { status: 403, ..Default::default() }));
        for command in [Command::NamespaceSet(Box::new(shop)), route(Tenancy::default(), None), blocking] {
            world.dc1(0).consensus.propose(command).await.unwrap();
        }
        let routes = Query::ConfigEntries { tenancy: Tenancy::default(), kind: Some(EntryKind::HttpRoute) };
        for query in [routes, Query::AllConfigEntries] {
            let released = Request::Query { query: query.clone(), options: QueryOptions::default() };
            let Ok(Response::Query(older)) = service.handle(released.into()).await else {
                panic!("{query:?}")
            };
            assert_eq!(rules(&older.result), 0);
            assert_eq!(rules(&service.query(query, QueryOptions::default()).await.unwrap().result), 1);
        }
    }
}
