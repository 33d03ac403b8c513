//! The audit log: requests and their callers, written as JSON lines to dedicated files.
//!
//! A single thread writes the records. On a slow or full disk, records are dropped so that requests are unaffected, and the agent logs the
//! number of dropped records.

use crate::rotated::{RotatedFile, Rotation};
use runtime::WallClock;
use std::{
    io::{self, ErrorKind, Write},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::Duration,
};
use thiserror::Error;

const BACKLOG: usize = 4096;
/// Maximum number of records per write.
const BATCH: usize = 256;
/// Minimum interval between log messages about dropped records.
const QUIET_MS: u64 = 60_000;

/// An audit log destination (`audit.sink`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditSink {
    /// The path of the audit log file. `/dev/stdout` and `/dev/stderr` mean the agent's own output streams.
    pub path: PathBuf,
    /// Permissions of new files.
    pub mode: u32,
    /// `rotate_duration`; zero disables rotation by age.
    pub rotate_after: Duration,
    /// `rotate_bytes`; 0 disables rotation by size.
    pub rotate_bytes: u64,
    /// How many rotated files to keep (`rotate_max_files`); 0 keeps all.
    pub max_files: i64,
}

/// Why the audit log could not start.
#[derive(Debug, Error)]
pub enum AuditError {
    /// A file cannot be opened.
    #[error("Failed to open audit log {}: {source}", path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The writer thread cannot start.
    #[error("cannot start the writer of the audit log: {0}")]
    Thread(io::Error),
}

enum Job {
    Record(String),
    Flush(SyncSender<()>),
}

/// A handle to the audit log, which its clones share. Call [`Audit::flush`] before the process exits.
#[derive(Clone, Debug)]
pub struct Audit {
    jobs: SyncSender<Job>,
    lost: Arc<AtomicU64>,
    reopen: Arc<AtomicBool>,
}

impl Audit {
    /// Opens the sinks and starts the writer thread.
    ///
    /// # Errors
    /// A file cannot be opened. A full disk is tolerated, because it may be transient.
    pub fn start(sinks: &[AuditSink], clock: Arc<dyn WallClock>) -> Result<Self, AuditError> {
        let outputs =
            sinks.iter().map(|sink| Output::new(sink, clock.unix_ms())).collect::<Result<_, _>>()?;
        let (jobs, inbox) = sync_channel(BACKLOG);
        let lost = Arc::new(AtomicU64::new(0));
        let reopen = Arc::new(AtomicBool::new(false));
        let mut writer = Writer { outputs, clock, lost: lost.clone(), reopen: reopen.clone(), told_ms: None };
        thread::Builder::new()
            .name("audit-writer".into())
            .spawn(move || writer.run(&inbox))
            .map_err(AuditError::Thread)?;
        Ok(Self { jobs, lost, reopen })
    }

    /// Queues a record, given without a trailing newline. Drops it if the queue is full.
    pub fn record(&self, record: String) {
        if self.jobs.try_send(Job::Record(record)).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Reopens the files before the next record is written.
    pub fn reopen(&self) {
        self.reopen.store(true, Ordering::Relaxed);
    }

    /// Waits until every record so far is written.
    pub fn flush(&self) {
        let (done, wait) = sync_channel(1);
        if self.jobs.send(Job::Flush(done)).is_ok() {
            // An error means the writer is gone, and there is nothing left to wait for.
            let _ = wait.recv();
        }
    }
}

struct Writer {
    outputs: Vec<Output>,
    clock: Arc<dyn WallClock>,
    lost: Arc<AtomicU64>,
    reopen: Arc<AtomicBool>,
    told_ms: Option<u64>,
}

impl Writer {
    fn run(&mut self, inbox: &Receiver<Job>) {
        while let Ok(first) = inbox.recv() {
            let (mut batch, mut records, mut waiting) = (String::new(), 0, Vec::new());
            for job in std::iter::once(first).chain(inbox.try_iter().take(BATCH)) {
                match job {
                    Job::Record(record) => {
                        batch.push_str(&record);
                        batch.push('\n');
                        records += 1;
                    }
                    Job::Flush(done) => waiting.push(done),
                }
            }
            self.write(&batch, records);
            for done in waiting {
                // The caller of `flush` may be gone.
                let _ = done.send(());
            }
        }
    }

    fn write(&mut self, batch: &str, records: u64) {
        let now_ms = self.clock.unix_ms();
        if self.reopen.swap(false, Ordering::Relaxed) {
            self.outputs.iter_mut().filter_map(|output| output.file.as_mut()).for_each(RotatedFile::reopen);
        }
        let mut why = None;
        for output in &mut self.outputs {
            if let Err(error) = output.write(batch.as_bytes(), now_ms) {
                self.lost.fetch_add(records, Ordering::Relaxed);
                why = Some(format!("{}: {error}", output.sink.path.display()));
            }
        }
        let quiet = self.told_ms.is_some_and(|at| now_ms.saturating_sub(at) < QUIET_MS);
        if !quiet && self.lost.load(Ordering::Relaxed) > 0 {
            let lost = self.lost.swap(0, Ordering::Relaxed);
            let error = why.unwrap_or_else(|| "the queue is full".to_owned());
            tracing::error!(target: "agent.audit", lost, error, "dropped audit log records");
            self.told_ms = Some(now_ms);
        }
    }
}

struct Output {
    sink: AuditSink,
    /// The open audit log file. `None` for stdout and stderr, or if a full disk has prevented opening the file.
    file: Option<RotatedFile>,
}

impl Output {
    fn new(sink: &AuditSink, now_ms: u64) -> Result<Self, AuditError> {
        let mut this = Self { sink: sink.clone(), file: None };
        match this.open(now_ms) {
            Err(source) if !matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                Err(AuditError::File { path: sink.path.clone(), source })
            }
            _ => Ok(this),
        }
    }

    fn open(&mut self, now_ms: u64) -> io::Result<()> {
        let sink = &self.sink;
        if own_output(&sink.path).is_none() {
            let rotation = Rotation {
                after: sink.rotate_after,
                bytes: sink.rotate_bytes,
                max_files: sink.max_files,
                stamped: !sink.rotate_after.is_zero() || sink.rotate_bytes > 0,
                mode: sink.mode,
            };
            self.file = Some(RotatedFile::open(sink.path.clone(), rotation, now_ms)?);
        }
        Ok(())
    }

    fn write(&mut self, lines: &[u8], now_ms: u64) -> io::Result<()> {
        if let Some(mut output) = own_output(&self.sink.path) {
            return output.write_all(lines).and_then(|()| output.flush());
        }
        if self.file.is_none() {
            self.open(now_ms)?;
        }
        self.file.as_mut().map_or(Ok(()), |file| file.write(lines, now_ms))
    }
}

/// Maps `/dev/stdout` and `/dev/stderr` to the process's streams. Under a service manager they are sockets and cannot be opened by
/// path.
fn own_output(path: &Path) -> Option<Box<dyn Write>> {
    match path.to_str() {
        Some("/dev/stdout") => Some(Box::new(io::stdout().lock())),
        Some("/dev/stderr") => Some(Box::new(io::stderr().lock())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::TestClock;
    use std::fs;

    fn sink(path: PathBuf) -> AuditSink {
        AuditSink { path, mode: 0o600, rotate_after: Duration::ZERO, rotate_bytes: 0, max_files: 0 }
    }

    #[test]
    fn records_are_lines_in_every_sink() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let paths = [dir.path().join("a.json"), dir.path().join("sub/b.json")];
        let audit =
            Audit::start(&paths.clone().map(sink), Arc::new(TestClock::at(1_700_000_000_000))).unwrap();
        audit.record("{}".to_owned());
        audit.record("[]".to_owned());
        audit.flush();
        for path in paths {
            assert_eq!(fs::read_to_string(&path).unwrap(), "{}\n[]\n");
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        }
    }

    #[test]
    fn a_full_disk_costs_records_and_nothing_else() {
        let audit = Audit::start(&[sink("/dev/full".into())], Arc::new(TestClock::at(0))).unwrap();
        audit.record("{}".to_owned());
        audit.flush();
        assert_eq!(audit.lost.load(Ordering::Relaxed), 0, "the count is reset once it is logged");
        audit.record("{}".to_owned());
        audit.flush();
        assert_eq!(audit.lost.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn a_file_that_cannot_be_made_is_named() {
        let error = Audit::start(&[sink("/proc/nope/x".into())], Arc::new(TestClock::at(0))).unwrap_err();
        assert!(error.to_string().starts_with("Failed to open audit log /proc/nope/x: "), "{error}");
    }
}
