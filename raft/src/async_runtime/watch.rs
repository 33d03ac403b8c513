//! A watch channel for few receivers.
//!
//! Tokio's channel spreads its receivers over eight wait lists, and locks all of them for each value. openraft sends dozens of values
//! per commit, most of which have no waiting receiver. This channel has one list.

use openraft::rt::watch::{self, RecvError, SendError, WatchReceiver, WatchSender};
use parking_lot::{RwLock, RwLockReadGuard};
use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst},
};
use tokio::{sync::Notify, task::coop::cooperative};

pub struct Watch;

impl watch::Watch for Watch {
    type Sender<T: Send + Sync> = Sender<T>;
    type Receiver<T: Send + Sync> = Receiver<T>;
    type Ref<'a, T: Send + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: Send + Sync>(initial: T) -> (Sender<T>, Receiver<T>) {
        let sender = Sender(Arc::new(Channel {
            value: RwLock::new(initial),
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            changed: Notify::new(),
        }));
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

struct Channel<T> {
    value: RwLock<T>,
    /// The version of `value`. It changes only while the write lock of `value` is held.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    changed: Notify,
}

pub struct Sender<T>(Arc<Channel<T>>);

impl<T: Send + Sync> WatchSender<Watch, T> for Sender<T> {
    fn send(&self, mut value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(SeqCst) == 0 {
            return Err(SendError(value));
        }
        // Swap instead of assigning, so that the old value is dropped outside the lock.
        self.send_if_modified(|old| {
            std::mem::swap(old, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.value.write();
        if !modify(&mut value) {
            return false;
        }
        self.0.version.fetch_add(1, SeqCst);
        drop(value);
        self.0.changed.notify_waiters();
        true
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0, self.0.version.load(SeqCst))
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, SeqCst);
        Self(self.0.clone())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, SeqCst) == 1 {
            self.0.changed.notify_waiters();
        }
    }
}

pub struct Receiver<T> {
    channel: Arc<Channel<T>>,
    seen: u64,
}

impl<T> Receiver<T> {
    fn new(channel: &Arc<Channel<T>>, seen: u64) -> Self {
        channel.receivers.fetch_add(1, SeqCst);
        Self { channel: channel.clone(), seen }
    }
}

impl<T: Send + Sync> WatchReceiver<Watch, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        cooperative(async move {
            loop {
                // Register for notification before checking, so that no wakeup is lost. Load `senders` before `version`, so that a final
                // value is reported before the channel's closing.
                let notified = self.channel.changed.notified();
                let is_closed = self.channel.senders.load(SeqCst) == 0;
                let version = self.channel.version.load(SeqCst);
                if version != self.seen {
                    self.seen = version;
                    return Ok(());
                }
                if is_closed {
                    return Err(RecvError(()));
                }
                notified.await;
            }
        })
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.channel.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.channel.value.read();
        self.seen = self.channel.version.load(SeqCst);
        value
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self::new(&self.channel, self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.channel.receivers.fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use watch::Watch as _;

    #[tokio::test(start_paused = true)]
    async fn it_passes_the_channel_tests_of_openraft() {
        type Suite = openraft::rt::testing::Suite<crate::async_runtime::RaftRuntime>;
        Suite::test_watch_init_value().await;
        Suite::test_watch_overwrite_init_value().await;
        Suite::test_watch_send_error_no_receiver().await;
        Suite::test_watch_send_if_modified().await;
        Suite::test_watch_wait_until_ge().await;
        Suite::test_watch_wait_until().await;
        Suite::test_watch_changed_marks_as_seen().await;
        Suite::test_watch_borrow_and_update_marks_seen().await;
        Suite::test_watch_changed_returns_immediately_when_unseen().await;
        Suite::test_watch_changed_reports_final_value_before_close().await;
        Suite::test_watch_multiple_borrow_then_changed().await;
        Suite::test_watch_wait_loop_pattern().await;
        Suite::test_watch_multiple_receivers().await;
        Suite::test_watch_subscribe().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn no_wakeup_is_lost_between_threads() {
        const ROUNDS: u32 = 10_000;
        let (ping, mut pings) = Watch::channel(0);
        let (pong, mut pongs) = Watch::channel(0);
        let mut echo = tokio::task::JoinSet::new();
        echo.spawn(async move {
            while pings.changed().await.is_ok() {
                pong.send(*pings.borrow_and_update()).unwrap();
            }
        });
        for round in 1..ROUNDS {
            ping.send(round).unwrap();
            assert_eq!(pongs.wait_until_ge(&round).await.unwrap(), round);
        }
        ping.send(ROUNDS).unwrap();
        drop(ping);
        while pongs.changed().await.is_ok() {}
        assert_eq!(*pongs.borrow_watched(), ROUNDS);
    }
}
