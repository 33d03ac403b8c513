//! Rate and concurrency limits for signing leaves.

use connect_ca::Settings;
use overload::{Lines, current};
use parking_lot::Mutex;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// How long a request may wait for admission.
const ADMISSION_TIMEOUT: Duration = Duration::from_millis(500);
/// The same behind the requests of other identities only, so that a flood cannot keep out the others. Each caller has one such request.
const FIRST_ADMISSION_TIMEOUT: Duration = Duration::from_secs(1);

/// A rate limiter with a burst of one. Pure: the time is an argument.
#[derive(Default, Debug)]
struct Bucket {
    free_at: Option<Instant>,
    /// The reserved slots that are still ahead.
    waiting: VecDeque<Slot>,
}

#[derive(Debug)]
struct Slot {
    at: Instant,
    identity: String,
    /// Its caller, if it was given the longer wait.
    late_caller: Option<u64>,
}

impl Bucket {
    /// Reserves the next time slot and returns the delay until that slot. If the delay is too long, reserves nothing and returns `None`.
    fn take(&mut self, now: Instant, rate: f64, identity: &str, caller: Option<u64>) -> Option<Duration> {
        let at = self.free_at.unwrap_or(now).max(now);
        let wait = at - now;
        self.waiting.drain(..self.waiting.partition_point(|slot| slot.at <= now));
        let late_caller = caller.filter(|_| wait > ADMISSION_TIMEOUT);
        let is_other = |slot: &Slot| {
            slot.identity != identity && (late_caller.is_none() || slot.late_caller != late_caller)
        };
        let is_first = || !self.waiting.is_empty() && self.waiting.iter().all(is_other);
        if wait > ADMISSION_TIMEOUT && (wait > FIRST_ADMISSION_TIMEOUT || !is_first()) {
            return None;
        }
        self.waiting.push_back(Slot { at, identity: identity.to_owned(), late_caller });
        // A rate close to 0 would overflow `Duration`.
        let pause = Duration::try_from_secs_f64(1.0 / rate).unwrap_or(Duration::from_secs(86_400));
        self.free_at = Some(at + pause);
        Some(wait)
    }
}

/// Enforces `CSRMaxPerSecond` and `CSRMaxConcurrent`.
#[derive(Debug)]
pub(crate) struct Limit {
    bucket: Mutex<Bucket>,
    /// The concurrency limit and its semaphore.
    permits: Mutex<Option<(usize, Arc<Semaphore>)>>,
    /// Only one request of each caller waits for a permit. Behind it waits one for each of that caller's identities.
    callers: Lines<Option<u64>>,
    identities: Lines<(Option<u64>, String)>,
}

impl Default for Limit {
    fn default() -> Self {
        Self {
            bucket: Mutex::default(),
            permits: Mutex::default(),
            callers: Lines::new(1),
            identities: Lines::new(1),
        }
    }
}

impl Limit {
    /// Waits until a request is admitted and returns its concurrency permit, if any. Returns `None` on a timeout.
    pub(crate) async fn admit(
        &self,
        settings: &Settings,
        identity: &str,
    ) -> Option<Option<OwnedSemaphorePermit>> {
        if settings.csr_per_second > 0.0 {
            let wait = self.bucket.lock().take(
                Instant::now(),
                settings.csr_per_second,
                identity,
                current::caller(),
            )?;
            if !wait.is_zero() {
                tokio::time::sleep(wait).await;
            }
            return Some(None);
        }
        let max = settings.csr_concurrent.min(Semaphore::MAX_PERMITS);
        if max == 0 {
            return Some(None);
        }
        let permits = {
            let mut permits = self.permits.lock();
            match &*permits {
                Some((of, open)) if *of == max => open.clone(),
                _ => {
                    let open = Arc::new(Semaphore::new(max));
                    *permits = Some((max, open.clone()));
                    open
                }
            }
        };
        let caller = current::caller();
        let permit = async {
            let _first_of_identity = self.identities.enter((caller, identity.to_owned()), 1).await;
            let _first_of_caller = self.callers.enter(caller, 1).await;
            permits.acquire_owned().await
        };
        match tokio::time::timeout(ADMISSION_TIMEOUT, permit).await {
            Ok(Ok(permit)) => Some(Some(permit)),
            // Only the timeout can occur here, because the semaphore is never closed.
            Ok(Err(_)) | Err(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_paced_until_the_timeout() {
        let mut bucket = Bucket::default();
        let now = Instant::now();
        let ms = Duration::from_millis;
        assert_eq!(bucket.take(now, 10.0, "web", None), Some(ms(0)));
        for n in 1..=5 {
            assert_eq!(bucket.take(now, 10.0, "web", None), Some(ms(100 * n)));
        }
        assert_eq!(bucket.take(now, 10.0, "web", None), None);
        assert_eq!(bucket.take(now, 10.0, "web", None), None, "who is refused takes nothing");
        assert_eq!(bucket.take(now + ms(200), 10.0, "web", None), Some(ms(400)));
        assert_eq!(bucket.take(now + ms(5000), 10.0, "web", None), Some(ms(0)));
        assert_eq!(Bucket::default().take(now, f64::MIN_POSITIVE, "web", None), Some(ms(0)));
    }

    #[test]
    fn a_flood_of_one_identity_leaves_a_slot_to_each_other_one() {
        let (mut bucket, now) = (Bucket::default(), Instant::now());
        while bucket.take(now, 10.0, "flood", None).is_some() {}
        let admitted =
            ["a", "a", "b", "c", "d", "e", "f"].map(|name| bucket.take(now, 10.0, name, None).is_some());
        assert_eq!(admitted, [true, false, true, true, true, true, false]);
    }

    #[test]
    fn a_flood_of_many_identities_leaves_slots_to_other_callers() {
        let (mut bucket, now) = (Bucket::default(), Instant::now());
        let flood = (0..100).filter_map(|n| bucket.take(now, 10.0, &format!("flood-{n}"), Some(1)));
        assert_eq!(flood.count(), 7);
        assert_eq!(bucket.take(now, 10.0, "web", Some(2)), Some(Duration::from_millis(700)));
    }

    #[tokio::test(start_paused = true)]
    async fn concurrency_is_bounded() {
        let (_, mut settings) = connect_ca::default_config("id", None).unwrap();
        settings.csr_per_second = 0.0;
        let limit = Limit::default();
        assert!(limit.admit(&settings, "web").await.unwrap().is_none());
        settings.csr_concurrent = 1;
        let held = limit.admit(&settings, "web").await.unwrap().unwrap();
        assert!(limit.admit(&settings, "web").await.is_none());
        drop(held);
        assert!(limit.admit(&settings, "web").await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_leaves_concurrency_to_other_callers_and_identities() {
        let (_, mut settings) = connect_ca::default_config("id", None).unwrap();
        (settings.csr_per_second, settings.csr_concurrent) = (0.0, 1);
        let governor = overload::Governor::new(overload::Resources::default(), [0; 4]);
        for (identities, host, identity) in [(1, 1, "web"), (100, 2, "web"), (1, 2, "flood-0")] {
            let (limit, settings) = (&Limit::default(), &settings);
            let sign = |host: u8, identity: String| {
                let request = overload::Request::new(Some([10, 0, 0, host].into()), types::Str::default());
                governor.serve(request, async move {
                    let _permit = limit.admit(settings, &identity).await?;
                    tokio::time::sleep(ADMISSION_TIMEOUT / 10).await;
                    Some(())
                })
            };
            let flood = (0..100).map(|n| sign(1, format!("flood-{}", n % identities)));
            let signed = futures_util::future::join_all(flood.chain([sign(host, identity.into())])).await;
            assert_eq!(signed[99..], [None, Some(())], "{identities} identities beside {identity}");
        }
    }
}
