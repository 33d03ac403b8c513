//! Hands operations to the writer: a thread of its own, the caller, or a task in simulated time.

use super::{
    Place, Position, Recovered, Segments, VoteRecord,
    segment::Fill,
    writer::{Done, NewEntry, Op, Placed, Step, Wanted, Writer},
};
use crate::storage::Driver;
use parking_lot::{Condvar, Mutex};
use runtime::Tasks;
use std::{
    collections::VecDeque,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::Duration,
};
use tokio::sync::{Notify, oneshot};

/// A batch is closed when it has this many bytes.
const BATCH_BYTES: usize = 4 << 20;
/// Pause before a batch is written again while a resource is lacking.
const RETRY: Duration = Duration::from_millis(250);
/// How often the free space is measured, and a spare segment that failed is tried again.
const PROBE: Duration = Duration::from_secs(1);
/// How long closing waits for a disk that does not respond.
const CLOSE_LIMIT: Duration = Duration::from_secs(15);

#[derive(Default)]
struct Queue {
    ops: Mutex<(VecDeque<Op>, bool)>,
    ready: Condvar,
    notify: Notify,
    /// Set before the last flush.
    closing: AtomicBool,
}

impl Queue {
    fn push(&self, op: Op) -> Result<(), Op> {
        let mut ops = self.ops.lock();
        if ops.1 {
            return Err(op);
        }
        ops.0.push_back(op);
        self.ready.notify_one();
        self.notify.notify_one();
        Ok(())
    }
    fn close(&self) {
        self.closing.store(true, Ordering::Release);
        self.ops.lock().1 = true;
        self.ready.notify_one();
        self.notify.notify_one();
    }
    /// Whether the writer is to delete a segment. After the last flush it may not, because the log may be opened again at once.
    fn deletes(&self, writer: &Writer) -> bool {
        writer.has_obsolete() && !self.closing.load(Ordering::Acquire)
    }
    /// Everything that waits, up to the size of a batch.
    fn take(ops: &mut VecDeque<Op>) -> Vec<Op> {
        let mut weight = 0;
        let mut n = 0;
        while n < ops.len() && weight < BATCH_BYTES {
            weight += ops[n].weight();
            n += 1;
        }
        ops.drain(..n).collect()
    }
}

enum Way {
    Queue(Arc<Queue>),
    Inline(Box<Mutex<Writer>>),
}

/// The log's way to the disk. Operations take effect in the order of the calls.
pub struct Wal {
    way: Way,
    segments: Arc<Segments>,
    wanted: Wanted,
    pushed: AtomicU64,
}

impl Drop for Wal {
    fn drop(&mut self) {
        if let Way::Queue(queue) = &self.way {
            queue.close();
        }
    }
}

impl Wal {
    /// Starts the writer where recovery ended.
    ///
    /// # Errors
    /// The system gives no thread.
    pub fn start(
        segments: Arc<Segments>,
        found: &Recovered,
        driver: &Driver,
        placed: Placed,
        tasks: &Tasks,
    ) -> io::Result<Self> {
        let wanted = Wanted::default();
        let writer = Writer::new(segments.clone(), found, wanted.clone(), placed);
        let way = match driver {
            Driver::Inline => Way::Inline(Box::new(Mutex::new(writer))),
            Driver::Thread => {
                let queue = Arc::new(Queue::default());
                let (for_thread, segments) = (queue.clone(), segments.clone());
                std::thread::Builder::new()
                    .name("raft-wal".into())
                    .spawn(move || run_thread(&for_thread, writer, &segments))?;
                Way::Queue(queue)
            }
            Driver::Simulated { delay } => {
                let queue = Arc::new(Queue::default());
                tasks.spawn("raft-wal", run_task(queue.clone(), writer, segments.clone(), *delay));
                Way::Queue(queue)
            }
        };
        Ok(Self { way, segments, wanted, pushed: AtomicU64::new(0) })
    }

    fn push(&self, op: Op) {
        self.pushed.fetch_add(1, Ordering::AcqRel);
        match &self.way {
            Way::Queue(queue) => {
                if let Err(
                    Op::Append(_, done)
                    | Op::Vote(_, done)
                    | Op::Truncate(_, done)
                    | Op::Purge(_, done)
                    | Op::Flush(done),
                ) = queue.push(op)
                {
                    done(Err(io::Error::other("the Raft log is closed")));
                }
            }
            Way::Inline(writer) => {
                let mut writer = writer.lock();
                let staged = writer.write([op]);
                if let Some(stalled) = writer.commit(staged) {
                    writer.abandon(stalled);
                }
                while writer.remove_obsolete() {}
            }
        }
    }

    /// Writes entries; `done` is called when they are on disk.
    pub fn append(&self, entries: Vec<NewEntry>, done: Done) {
        self.push(Op::Append(entries, done));
    }
    /// Writes the vote; `done` is called when it is on disk.
    pub fn vote(&self, vote: VoteRecord, done: Done) {
        self.push(Op::Vote(vote, done));
    }
    /// Removes entries from `from` on. That is on disk before any later operation is.
    pub fn truncate(&self, from: u64) {
        self.push(Op::Truncate(from, Box::new(drop)));
    }
    /// Removes entries up to `upto`. That is on disk before any later operation is.
    pub fn purge(&self, upto: Position) {
        self.push(Op::Purge(upto, Box::new(drop)));
    }
    /// Runs `step` before any later operation is written. If it fails, so does the log.
    pub fn before_next_write(&self, step: Step) {
        self.push(Op::Step(step));
    }
    /// Whether the log still takes writes.
    ///
    /// # Errors
    /// An earlier operation has failed.
    pub fn check(&self) -> io::Result<()> {
        self.segments.gauge().read().failure.map_or(Ok(()), |failure| Err(io::Error::other(failure)))
    }
    /// Its files.
    pub fn segments(&self) -> &Segments {
        &self.segments
    }
    /// Remembers the committed position; saved with a later write, not before the operations that came before it.
    pub fn committed(&self, p: Position) {
        *self.wanted.lock() = Some((p, self.pushed.load(Ordering::Acquire)));
    }
    /// Everything that was written before is on disk when this answers.
    ///
    /// # Errors
    /// The disk fails.
    pub async fn flush(&self) -> io::Result<()> {
        let (tx, rx) = oneshot::channel();
        self.push(Op::Flush(Box::new(move |result| drop(tx.send(result)))));
        rx.await.unwrap_or_else(|_| Err(io::Error::other("the writer of the Raft log ended")))
    }
    /// Writes everything, then takes no more.
    pub async fn close(&self) {
        if let Way::Queue(queue) = &self.way {
            queue.closing.store(true, Ordering::Release);
        }
        match tokio::time::timeout(CLOSE_LIMIT, self.flush()).await {
            Ok(Ok(())) => {}
            Ok(Err(e)) => tracing::debug!(error = %e, "closing the Raft log"),
            Err(_) => tracing::warn!(
                "closing the Raft log without its last writes, because the disk does not respond"
            ),
        }
        if let Way::Queue(queue) = &self.way {
            queue.close();
        }
    }
    /// Reads an entry's data back.
    ///
    /// # Errors
    /// The disk fails or the data is damaged.
    pub fn read(&self, place: &Place) -> io::Result<Vec<u8>> {
        self.segments.read(place)
    }
}

fn run_thread(queue: &Queue, mut writer: Writer, segments: &Arc<Segments>) {
    // Makes the next segment while the current one is filled, so that no commit waits for it.
    let (spare, wanted) = std::sync::mpsc::sync_channel(1);
    let for_spare = segments.clone();
    let helper = std::thread::Builder::new()
        .name("raft-wal-spare".into())
        .spawn(move || run_spare(&for_spare, &wanted));
    if let Err(e) = helper {
        tracing::warn!(error = %e, "no thread for the next segment of the Raft log");
    }
    let mut asked = None;
    loop {
        let (batch, closed) = {
            let mut ops = queue.ops.lock();
            while ops.0.is_empty() && !ops.1 && !queue.deletes(&writer) {
                queue.ready.wait(&mut ops);
            }
            (Queue::take(&mut ops.0), ops.1)
        };
        if batch.is_empty() && closed {
            return;
        }
        if !batch.is_empty() {
            let staged = writer.write(batch);
            let mut stalled = writer.commit(staged);
            while let Some(staged) = stalled.take() {
                if queue.closing.load(Ordering::Acquire) {
                    writer.abandon(staged);
                } else {
                    std::thread::sleep(RETRY);
                    let written = writer.retry(staged);
                    stalled = writer.commit(written);
                }
            }
        }
        // One segment between two batches: a purge after a restore frees gigabytes.
        if queue.deletes(&writer) {
            writer.remove_obsolete();
        }
        // While the channel is full, the request is repeated after each batch.
        if let Some((segment, fill)) = writer.wants_spare()
            && asked < Some((segment, fill))
            && spare.try_send(fill).is_ok()
        {
            asked = Some((segment, fill));
        }
    }
}

/// Prepares the segments that the writer asks for, and measures the free space, until the writer ends.
fn run_spare(segments: &Segments, wanted: &Receiver<Fill>) {
    let mut failed = None;
    loop {
        segments.probe();
        let fill = match wanted.recv_timeout(PROBE) {
            Ok(fill) => Some(fill),
            Err(RecvTimeoutError::Timeout) => failed,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        // The gauge has the error.
        failed = fill.filter(|fill| segments.prepare_spare(*fill).is_err());
    }
}

/// Does the work of both threads in simulated time.
async fn run_task(queue: Arc<Queue>, mut writer: Writer, segments: Arc<Segments>, delay: Duration) {
    loop {
        let lacks_spare = writer.wants_spare().is_some_and(|(_, fill)| segments.prepare_spare(fill).is_err());
        let (batch, closed) = {
            let mut ops = queue.ops.lock();
            (Queue::take(&mut ops.0), ops.1)
        };
        if batch.is_empty() {
            if closed {
                return;
            }
            tokio::select! {
                biased;
                () = queue.notify.notified() => {}
                () = tokio::time::sleep(PROBE), if lacks_spare => {}
            }
            continue;
        }
        tokio::time::sleep(delay).await;
        let mut written = writer.write(batch);
        loop {
            tokio::time::sleep(delay).await;
            simulate_latency(&segments).await;
            match writer.commit(written) {
                Some(staged) if queue.closing.load(Ordering::Acquire) => break writer.abandon(staged),
                Some(staged) => {
                    tokio::time::sleep(RETRY).await;
                    written = writer.retry(staged);
                }
                None => break,
            }
        }
        while writer.remove_obsolete() {}
    }
}

/// The latency may fall meanwhile, as when a hung disk recovers.
async fn simulate_latency(segments: &Segments) {
    let since = tokio::time::Instant::now();
    let left = || segments.files().simulated_latency().saturating_sub(since.elapsed());
    while !left().is_zero() {
        tokio::time::sleep(left().min(RETRY)).await;
    }
}
