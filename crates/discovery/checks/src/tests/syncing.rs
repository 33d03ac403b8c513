use super::{
    handle::{put, web},
    *,
};
use crate::Source;
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use types::definition::ServiceDefinition;

#[tokio::test(start_paused = true)]
async fn a_registration_is_in_the_catalog_when_it_is_answered() {
    let a = start().await;
    put(&a, web()).await;
    {
        let c = a.servers.0.lock();
        assert_eq!(c.services["web"].port, 80);
        assert_eq!(c.checks["w"].status, "critical");
        assert_eq!(c.node.as_ref().unwrap().address, "10.0.0.1");
    }
    a.state.deregister_service("web").await.unwrap();
    assert!(a.servers.0.lock().services.is_empty() && a.servers.0.lock().checks.is_empty());
}

#[tokio::test(start_paused = true)]
async fn lost_servers_are_caught_up_with() {
    let servers = Servers::default();
    servers.0.lock().down = true;
    let a = start_with(config(), FileDefinitions::default(), servers).await;
    put(&a, web()).await;
    assert!(a.servers.0.lock().services.is_empty(), "answered nevertheless");
    a.servers.0.lock().down = false;
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(a.servers.0.lock().services.contains_key("web"));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_comes_back_ends_the_backoff() {
    let servers = Servers::default();
    servers.0.lock().down = true;
    let a = start_with(config(), FileDefinitions::default(), servers).await;
    put(&a, web()).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    // A server joins but has no leader yet, so the sync that this triggers fails.
    a.state.server_added();
    tokio::time::sleep(Duration::from_millis(1)).await;
    a.servers.0.lock().down = false;
    tokio::time::sleep(Duration::from_millis(400)).await;
    assert!(a.servers.0.lock().services.contains_key("web"));
}

#[tokio::test(start_paused = true)]
async fn external_changes_to_our_rows_are_repaired() {
    let a = start().await;
    put(&a, web()).await;
    {
        let mut c = a.servers.0.lock();
        c.services.clear();
        let stray = |id: &str| Arc::new(NodeService { id: id.into(), ..Default::default() });
        c.services.insert("stray".into(), stray("stray"));
        c.services.insert("consul".into(), stray("consul"));
        let serf = HealthCheck { check_id: "serfHealth".into(), ..Default::default() };
        c.checks.insert("serfHealth".into(), Arc::new(serf));
    }
    a.state.sync_full_soon();
    tokio::time::sleep(Duration::from_secs(5)).await;
    let c = a.servers.0.lock();
    assert_eq!(c.services.keys().collect::<Vec<_>>(), ["consul", "web"]);
    assert!(c.checks.contains_key("serfHealth") && c.checks.contains_key("w"));
}

#[tokio::test(start_paused = true)]
async fn a_quiet_agent_writes_nothing() {
    let a = start().await;
    put(&a, web()).await;
    let before = a.servers.0.lock().writes.len();
    tokio::time::sleep(Duration::from_secs(50)).await;
    a.state.sync_full_soon();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(a.servers.0.lock().writes.len(), before);
}

#[tokio::test(start_paused = true)]
async fn a_forbidden_row_does_not_hold_up_others() {
    let a = start().await;
    let bad = SecretToken::new("bad");
    a.servers.0.lock().forbidden_token = Some(bad.clone());
    let d = ServiceDefinition { name: "denied".into(), ..Default::default() };
    a.state.register_service(d, Source::Api, false, bad).await.unwrap();
    put(&a, web()).await;
    let c = a.servers.0.lock();
    assert!(c.services.contains_key("web") && !c.services.contains_key("denied"));
}

#[tokio::test(start_paused = true)]
async fn an_accepted_instance_does_not_clear_the_denial_of_another() {
    let a = start().await;
    let bad = SecretToken::new("bad");
    a.servers.0.lock().forbidden_token = Some(bad.clone());
    let instance = |id: &str| ServiceDefinition { id: id.into(), name: "api".into(), ..Default::default() };
    a.state.register_service(instance("api-1"), Source::Api, false, bad).await.unwrap();
    put(&a, instance("api-2")).await;
    assert_eq!(Vec::from_iter(a.state.problems().denied), [(types::Tenancy::default(), "api".into())]);
}

#[tokio::test(start_paused = true)]
async fn many_changes_travel_together() {
    let a = start().await;
    a.state.sync_now().await;
    a.state.pause();
    for n in 0..200 {
        put(&a, ServiceDefinition { name: format!("s{n}").into(), ..Default::default() }).await;
    }
    let before = a.servers.0.lock().writes.len();
    a.state.resume();
    a.state.sync_now().await;
    let c = a.servers.0.lock();
    assert_eq!(c.services.len(), 200);
    assert_eq!(c.writes.len() - before, 4, "batches");
}

#[tokio::test(start_paused = true)]
async fn changed_metadata_of_the_node_is_synced() {
    let a = start().await;
    a.state.sync_now().await;
    let mut c = config();
    c.node.meta = [("rack".into(), "r1".into())].into();
    a.state.reconfigure(c);
    a.state.sync_now().await;
    let meta = a.servers.0.lock().node.as_ref().unwrap().meta.clone();
    assert_eq!(meta.unwrap()["rack"], "r1");
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_node_id_suspends_syncing_until_the_other_agent_is_gone() {
    let servers = Servers::default();
    let node = Node { id: "a0".into(), name: "first".into(), ..Node::default() };
    servers.0.lock().node = Some(Arc::new(node));
    let first_lives = Arc::new(AtomicBool::new(true));
    let seen = first_lives.clone();
    let twins = move || if seen.load(Ordering::Relaxed) { vec![NodeName::from("first")] } else { Vec::new() };
    let a = start_among(config(), FileDefinitions::default(), servers, Arc::new(twins)).await;
    put(&a, web()).await;
    tokio::time::sleep(Duration::from_secs(200)).await;
    assert_eq!(a.servers.0.lock().writes.len(), 0);
    first_lives.store(false, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(5)).await;
    let c = a.servers.0.lock();
    assert!(c.services.contains_key("web"));
    assert_eq!(c.node.as_ref().unwrap().name.as_str(), "n1");
}

#[tokio::test(start_paused = true)]
async fn a_registration_of_the_previous_run_that_arrives_late_is_removed() {
    let before = start().await;
    before.state.sync_now().await;
    let servers = before.servers.clone();
    drop(before);
    let a = start_with(config(), FileDefinitions::default(), servers).await;
    a.state.sync_now().await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    let late = Arc::new(NodeService { id: "late".into(), ..Default::default() });
    a.servers.0.lock().services.insert("late".into(), late);
    tokio::time::sleep(Duration::from_secs(7)).await;
    assert!(a.servers.0.lock().services.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_failure_does_not_wait_for_a_refused_change_of_its_service() {
    let a = start().await;
    put(&a, web()).await;
    a.state.update_ttl("w", "passing", "").await.unwrap();
    a.state.sync_now().await;
    a.servers.0.lock().refuses_services = true;
    put(&a, ServiceDefinition { port: 81, ..web() }).await;
    a.state.update_ttl("w", "critical", "").await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let c = a.servers.0.lock();
    assert_eq!((c.services["web"].port, c.checks["w"].status.as_str()), (80, "critical"));
}
