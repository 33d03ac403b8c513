//! An agent whose disk refuses writes or hangs.

use super::{Agent, Servers, config, start_with};
use crate::{FileDefinitions, Key, LocalConfig, LocalError, Source};
use local::PersistedCheckState;
use rand::RngExt as _;
use runtime::RngSeed;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use types::{
    SecretToken,
    definition::{CheckDefinition, ServiceDefinition},
};

const HOUR: Duration = Duration::from_secs(3600);

fn ttl(id: &str) -> CheckDefinition {
    CheckDefinition { id: id.into(), name: id.into(), ttl: HOUR, ..CheckDefinition::default() }
}

/// Starts an agent whose configuration defines a TTL check named `file`, initially passing.
async fn start(dir: &Path) -> Agent {
    let checks = vec![CheckDefinition { status: "passing".into(), ..ttl("file") }];
    let files = FileDefinitions { checks, ..FileDefinitions::default() };
    start_with(LocalConfig { data_dir: Some(dir.into()), ..config() }, files, Servers::default()).await
}

/// Starts an agent on a copy of `dir`, as after a crash at this moment.
async fn crash_copy(dir: &Path) -> (Agent, tempfile::TempDir) {
    let copy = tempfile::tempdir().unwrap();
    for folder in ["services", "checks", "checks/state"] {
        fs::create_dir_all(copy.path().join(folder)).unwrap();
        for entry in fs::read_dir(dir.join(folder)).into_iter().flatten().map(Result::unwrap) {
            if entry.file_type().unwrap().is_file() {
                fs::copy(entry.path(), copy.path().join(folder).join(entry.file_name())).unwrap();
            }
        }
    }
    (start(copy.path()).await, copy)
}

fn path(dir: &Path, folder: &str, id: &str) -> PathBuf {
    dir.join(folder).join(local::file_name(&Key::from(id)))
}

/// Simulates a full disk for one file. The file cannot be replaced, but it can be emptied or removed.
fn set_full(file: &Path, is_full: bool) {
    let obstacle = file.with_extension("tmp");
    if is_full {
        fs::create_dir_all(obstacle).unwrap();
    } else if obstacle.exists() {
        fs::remove_dir(obstacle).unwrap();
    }
}

/// Lists the agent's services as `"ID port"` and its checks as `"ID service-ID"`.
fn registered(agent: &Agent) -> (Vec<String>, Vec<String>) {
    let (services, checks) = (agent.state.all_services(), agent.state.all_checks());
    (
        services.iter().map(|s| format!("{} {}", s.id, s.port)).collect(),
        checks.iter().map(|c| format!("{} {}", c.check_id, c.service_id)).collect(),
    )
}

async fn random_write(agent: &Agent, rng: &mut impl rand::RngExt) -> Result<(), LocalError> {
    let (state, token) = (&agent.state, SecretToken::default());
    let (service, check) = (["a", "b"][rng.random_range(0..2)], ["x", "y"][rng.random_range(0..2)]);
    match rng.random_range(0..8) {
        0..3 => {
            let definition = ServiceDefinition {
                name: service.into(),
                port: rng.random_range(1..100),
                checks: vec![ttl(check)],
                sidecar: rng.random_bool(0.5).then(Box::default),
                ..ServiceDefinition::default()
            };
            state.register_service(definition, Source::Api, rng.random(), token).await
        }
        3 => state.deregister_service(service).await,
        4 => {
            let service_id = if rng.random() { service } else { "" }.into();
            state.register_check(CheckDefinition { service_id, ..ttl(check) }, Source::Api, token).await
        }
        5 => state.deregister_check(check).await,
        6 => state.node_maintenance(rng.random(), "", token).await,
        _ => state.service_maintenance(service, rng.random(), "", token).await,
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_takes_effect_and_survives_a_crash_or_does_neither() {
    let (mut applied, mut refused) = (0, 0);
    for seed in 0..6 {
        let (dir, mut rng) = (tempfile::tempdir().unwrap(), RngSeed::fixed(seed).fork("writes"));
        let agent = start(dir.path()).await;
        let services = ["a", "b", "a-sidecar-proxy"].map(|id| path(dir.path(), "services", id));
        let checks = ["x", "y", "_node_maintenance", "_service_maintenance:a"]
            .map(|id| path(dir.path(), "checks", id));
        for step in 0..30 {
            services.iter().chain(&checks).for_each(|file| set_full(file, rng.random_bool(0.25)));
            let before = registered(&agent);
            match random_write(&agent, &mut rng).await {
                Ok(()) => applied += 1,
                Err(error) => {
                    refused += u32::from(matches!(error, LocalError::Internal(_)));
                    assert_eq!(registered(&agent), before, "seed {seed}, step {step}: {error}");
                }
            }
            assert_eq!(
                registered(&crash_copy(dir.path()).await.0),
                registered(&agent),
                "seed {seed}, step {step}"
            );
        }
    }
    assert!(applied > 30 && refused > 10, "{applied} {refused}");
}

#[tokio::test(start_paused = true)]
async fn an_acknowledged_report_never_comes_back_better() {
    let statuses = ["passing", "warning", "critical"];
    for (seed, id) in (0..).zip(["api", "file", "api", "file"]) {
        let (dir, mut rng) = (tempfile::tempdir().unwrap(), RngSeed::fixed(seed).fork("reports"));
        let agent = start(dir.path()).await;
        agent.state.register_check(ttl("api"), Source::Api, SecretToken::default()).await.unwrap();
        for step in 0..20 {
            let (is_full, severity) = (step == 0 || rng.random(), rng.random_range(0..3));
            set_full(&path(dir.path(), "checks/state", id), is_full);
            agent.state.update_ttl(id, statuses[severity], "output").await.unwrap();
            assert_eq!(agent.state.checks()[id].status, statuses[severity]);
            let back = crash_copy(dir.path()).await.0.state.checks()[id].status.clone();
            let allowed = if is_full { &statuses[severity..] } else { &statuses[severity..=severity] };
            assert!(allowed.contains(&back.as_str()), "seed {seed}, step {step}: {back}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_check_stays_failed_after_its_report_has_expired() {
    let dir = tempfile::tempdir().unwrap();
    drop(start(dir.path()).await);
    let report = PersistedCheckState {
        key: "file".into(),
        status: "critical".into(),
        output: "".into(),
        expires_ms: 1,
    };
    fs::write(path(dir.path(), "checks/state", "file"), report.to_bytes().unwrap()).unwrap();
    for _ in 0..2 {
        assert_eq!(start(dir.path()).await.state.checks()["file"].status, "critical");
    }
}

#[tokio::test(start_paused = true)]
async fn a_report_is_saved_once_there_is_room() {
    let dir = tempfile::tempdir().unwrap();
    let (agent, file) = (start(dir.path()).await, path(dir.path(), "checks/state", "file"));
    set_full(&file, true);
    agent.state.update_ttl("file", "warning", "late").await.unwrap();
    tokio::time::sleep(5 * disk::RETRY_INTERVAL).await;
    set_full(&file, false);
    tokio::time::sleep(2 * disk::RETRY_INTERVAL).await;
    assert_eq!(crash_copy(dir.path()).await.0.state.checks()["file"].output, "late");
}

#[tokio::test(start_paused = true)]
async fn a_hung_disk_gives_bounded_responses_and_the_refused_write_never_appears() {
    let dir = tempfile::tempdir().unwrap();
    let agent = start(dir.path()).await;
    // Simulate a hung disk with a FIFO: opening it blocks until its other end is opened.
    let fifo = path(dir.path(), "checks", "_node_maintenance");
    fs::create_dir_all(fifo.parent().unwrap()).unwrap();
    assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    let maintenance = agent.state.node_maintenance(true, "", SecretToken::default());
    let (refused, ()) = tokio::join!(biased; maintenance, tokio::time::advance(disk::TIMEOUT));
    assert!(refused.unwrap_err().to_string().contains("nothing was changed"));
    assert!(!agent.state.checks().contains_key("_node_maintenance"));

    agent.state.update_ttl("file", "passing", "").await.unwrap();
    let unsaved = agent.state.update_ttl("file", "critical", "").await.unwrap_err();
    assert!(unsaved.to_string().contains("is in effect"), "{unsaved}");
    assert_eq!(agent.state.checks()["file"].status, "critical");

    let other_end = fs::File::create(&fifo).unwrap();
    fs::remove_file(&fifo).unwrap();
    drop(other_end);
    tokio::time::sleep(3 * disk::RETRY_INTERVAL).await;
    let checks = crash_copy(dir.path()).await.0.state.checks();
    assert_eq!((checks.len(), checks["file"].status.as_str()), (1, "critical"));
}
