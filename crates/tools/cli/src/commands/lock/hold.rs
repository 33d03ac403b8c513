//! Supervises the child while the lock is held.

use super::{ChildProcess, Claim, Context, GRACE, Kv, Options, Signals, Stdin};

/// Runs the child, terminating it if the lock is lost or a signal arrives. Returns whether the child succeeded.
pub(super) async fn hold(
    session: &mut Context<'_, '_>,
    kv: &Kv<'_>,
    claim: &Claim,
    options: &Options,
    signals: &mut Signals,
) -> bool {
    let say = |session: &mut Context<'_, '_>, text: &str| {
        if options.verbose {
            session.io.say(text);
        }
    };
    let stdin = if options.stdin { Stdin::Inherit } else { Stdin::Null };
    let held = [("CONSUL_LOCK_HELD", "true")];
    let mut child =
        match ChildProcess::start(&options.child, options.shell, session.env, &held, stdin, true).await {
            Ok(child) => child,
            Err(e) => {
                session.io.warn(e);
                return false;
            }
        };
    let (exit, reason) = tokio::select! {
        exit = child.wait() => (Some(exit), "Child terminated, releasing lock"),
        () = lost(kv, claim, options.retries) => (None, "Lock lost, killing child"),
        _ = signals.next() => (None, "Shutdown triggered, killing child"),
    };
    say(session, reason);
    let exit = match exit {
        Some(exit) => exit,
        None => {
            say(session, &format!("Terminating child pid {}", child.id()));
            let exit = child.end(GRACE).await;
            say(session, "Child terminated");
            exit
        }
    };
    if let Err(e) = &exit {
        session.io.warn(format!("Error running handler: {e}"));
    }
    exit.is_ok()
}

/// Returns when the lock is lost or the session cannot be renewed.
async fn lost(kv: &Kv<'_>, claim: &Claim, retries: u32) {
    tokio::select! {
        () = claim.watch(kv, retries) => {}
        _error = kv.keep_alive() => {}
    }
}
