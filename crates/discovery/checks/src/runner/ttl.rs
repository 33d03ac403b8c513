//! TTL checks, which become critical when the application stops reporting.

use super::Run;
use local::ttl_expired_output;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

pub(super) async fn run(run: Run, mut deadline: watch::Receiver<Instant>) {
    loop {
        let at = *deadline.borrow_and_update();
        tokio::select! {
            () = run.stop.wait() => return,
            changed = deadline.changed() => {
                if changed.is_err() {
                    return;
                }
                continue;
            }
            () = sleep_until(at) => {}
        }
        expire(&run);
        // The check stays expired until the next report.
        let Some(Ok(())) = run.stop.race(deadline.changed()).await else { return };
    }
}

fn expire(run: &Run) {
    let last = run.inner.registry.lock().check(&run.key).map(|c| c.row.output.clone());
    if let Some(last) = last {
        run.inner.expire(&run.key, &ttl_expired_output(&last));
    }
}
