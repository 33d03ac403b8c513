//! Runs once the demo is ready: reports events, and kills and starts processes on request.

use crate::{
    Error,
    client::Clients,
    control::{Action, Request},
    guide::Guide,
    layout::{self, Process},
    processes::Processes,
    watchers::{self, Leader},
};
use runtime::Tasks;
use std::convert::Infallible;
use tokio::sync::mpsc;

pub(crate) async fn run(
    processes: &mut Processes,
    mut requests: mpsc::Receiver<Request>,
    clients: &Clients,
    guide: &mut Guide<'_>,
    tasks: &Tasks,
) -> Result<Infallible, Error> {
    let leader = Leader::new(clients);
    let mut events = watchers::start(leader.clone(), clients, tasks);
    loop {
        tokio::select! {
            exit = processes.next_exit() => {
                let (name, status) = exit?;
                let (log, praetor) = (processes.log(&name), guide.praetor());
                guide.step(&format!("{name} has ended ({status}); see {}", log.display()))?;
                guide.step(&format!("To start it again: {praetor} demo start {name}"))?;
            }
            Some(event) = events.recv() => guide.step(&event)?,
            // A client that has stopped waiting, as during a long startup, has told the user that nothing happened.
            Some((action, reply)) = requests.recv() => if !reply.is_closed() {
                let report = match action {
                    Action::Kill(name) => kill(processes, &leader, name).await,
                    Action::Start(name) => start(processes, name).await,
                };
                if let Ok(report) = &report {
                    guide.step(report)?;
                }
                let _gone = reply.send(report);
            },
        }
    }
}

async fn kill(processes: &mut Processes, leader: &Leader, name: String) -> Result<String, Error> {
    let (name, role) = match name.as_str() {
        "leader" => {
            let name = leader.find().await.ok_or_else(|| Error::Refused("dc1 has no leader.".to_owned()))?;
            (name, ", the leader of dc1")
        }
        _ => (find(&name)?.name, ""),
    };
    if !processes.is_running(&name) {
        return Err(Error::Refused(format!("{name} is not running.")));
    }
    processes.kill(&name).await;
    Ok(format!("Killed {name}{role}"))
}

async fn start(processes: &mut Processes, name: Option<String>) -> Result<String, Error> {
    let mut wanted = match &name {
        Some(name) => vec![find(name)?],
        None => layout::processes(),
    };
    wanted.retain(|process| !processes.is_running(&process.name));
    if wanted.is_empty() {
        return Ok(format!("{} is already running", name.as_deref().unwrap_or("Every process")));
    }
    for process in &wanted {
        processes.start(&process.name, &process.arguments()).await?;
    }
    Ok(format!("Started {}", names(wanted)))
}

fn find(name: &str) -> Result<Process, Error> {
    layout::processes().into_iter().find(|process| process.name == name).ok_or_else(|| {
        Error::Refused(format!("The demo has no process {name:?}. It has {}.", names(layout::processes())))
    })
}

fn names(processes: Vec<Process>) -> String {
    processes.into_iter().map(|process| process.name).collect::<Vec<_>>().join(", ")
}
