//! The OS service health check, which queries the state of a Windows service.

use super::outcome::Outcome;
use platform::service::{self, State};
use types::Str;

pub(super) async fn probe(name: &Str) -> Outcome {
    let owned = name.clone();
    match runtime::beside(true, move || service::state(&owned)).await {
        Ok(State::Running) => Outcome::passing(format!("Service {name:?} is healthy")),
        Ok(State::Stopped) => Outcome::critical(format!("Service {name:?} is stopped")),
        Ok(State::Paused) => Outcome::critical(format!("Service {name:?} is paused")),
        Ok(State::Pending) => Outcome::warning(format!("Service {name:?} is changing its state")),
        Err(error) => Outcome::warning(format!("Service {name:?} cannot be queried: {error}")),
    }
}
