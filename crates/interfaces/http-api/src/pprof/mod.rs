//! `/debug/pprof/`: process statistics in the formats that pprof tools expect.
//!
//! Profiles have no stack traces, because Rust has no runtime that records them. `heap` is resident memory by type, `profile` is CPU
//! time per thread over the requested period, `goroutine` counts tasks and threads, and `trace` is a text report of those counts at
//! the start and end of the period. The first three use pprof's format, or text with `debug=1`.

mod encode;
mod measure;

use crate::{
    params::Params,
    reply::{Content, Reply},
};
use encode::Profile;
use flate2::{Compression, write::GzEncoder};
use http::StatusCode;
use runtime::Shutdown;
use std::{io::Write, time::Duration};

/// Default duration of a CPU profile.
const PROFILE_SECONDS: u64 = 30;
/// Maximum duration of a profile or trace.
const SECONDS_MAX: u64 = 3600;

/// Handles a request under `/debug/pprof/`.
pub(crate) async fn answer(path: &str, query: &str, stop: &Shutdown) -> Reply {
    let Ok(params) = Params::parse(query) else {
        return Reply::new(StatusCode::BAD_REQUEST, Content::Text, "the query is not valid\n");
    };
    let text = !matches!(params.get("debug"), "" | "0");
    let seconds = |default_seconds: u64| match params.get("seconds") {
        "" => Ok(default_seconds),
        given => match given.parse::<f64>() {
            Ok(n) if n > 0.0 && n <= SECONDS_MAX as f64 => Ok(n.ceil() as u64),
            _ => Err(format!("seconds must be a number from 1 to {SECONDS_MAX}, not {given:?}\n")),
        },
    };
    match path {
        "" => Reply::new(StatusCode::OK, Content::Text, INDEX),
        "heap" | "allocs" => profile_reply(&measure::memory(), text),
        "goroutine" | "threadcreate" => profile_reply(&measure::tasks(), text),
        "cmdline" => {
            let args: Vec<_> = std::env::args_os().map(|a| a.to_string_lossy().into_owned()).collect();
            Reply::new(StatusCode::OK, Content::Text, args.join("\0"))
        }
        "profile" | "trace" if let Err(error) = platform::Feature::Profiles.require() => {
            Reply::new(StatusCode::NOT_IMPLEMENTED, Content::Text, error.to_string())
        }
        "profile" => match seconds(PROFILE_SECONDS) {
            Ok(seconds) => {
                let before = measure::cpu();
                let slept = pause(seconds, stop).await;
                profile_reply(&measure::cpu_since(&before, slept), text)
            }
            Err(error) => Reply::new(StatusCode::BAD_REQUEST, Content::Text, error),
        },
        "trace" => match seconds(1) {
            Ok(seconds) => {
                let (tasks, cpu) = (measure::tasks(), measure::cpu());
                let slept = pause(seconds, stop).await;
                let used = measure::cpu_since(&cpu, slept);
                let body = format!(
                    "at the start:\n{}\nafter {seconds} s:\n{}\nCPU time in between:\n{}",
                    tasks.text(),
                    measure::tasks().text(),
                    used.text()
                );
                Reply::new(StatusCode::OK, Content::Text, body)
            }
            Err(error) => Reply::new(StatusCode::BAD_REQUEST, Content::Text, error),
        },
        other => Reply::new(StatusCode::NOT_FOUND, Content::Text, format!("Unknown profile {other:?}\n")),
    }
}

const INDEX: &str = "heap       resident memory by type\n\
                     goroutine  tasks and threads of the runtime\n\
                     profile    CPU time of each thread (seconds=)\n\
                     trace      task counts and CPU time over a period, as text (seconds=)\n\
                     cmdline    arguments of the program\n";

/// Sleeps for `seconds` or until shutdown, and returns the elapsed time.
async fn pause(seconds: u64, stop: &Shutdown) -> Duration {
    let start = tokio::time::Instant::now();
    stop.sleep(Duration::from_secs(seconds)).await;
    start.elapsed()
}

fn profile_reply(profile: &Profile, text: bool) -> Reply {
    if text {
        return Reply::new(StatusCode::OK, Content::Text, profile.text());
    }
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    match gzip.write_all(&profile.encode()).and_then(|()| gzip.finish()) {
        Ok(bytes) => Reply::new(StatusCode::OK, Content::Other("application/octet-stream"), bytes),
        Err(e) => Reply::new(StatusCode::INTERNAL_SERVER_ERROR, Content::Text, format!("{e}\n")),
    }
}
