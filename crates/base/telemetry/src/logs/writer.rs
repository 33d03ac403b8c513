//! The thread that writes.

use super::{Level, LogConfig, LogError, journal, syslog::Syslog};
use crate::rotated::RotatedFile;
use platform::service::{Severity, is_journal, log_event};
use runtime::WallClock;
use std::{
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, TrySendError, sync_channel},
    },
    thread,
};

/// Lines that may wait to be written.
const BACKLOG: usize = 4096;
/// An output that nobody reads must not keep the process from exiting.
const FLUSH_LIMIT: std::time::Duration = std::time::Duration::from_secs(5);

enum Job {
    Line { level: Level, line: Arc<str>, syslog: Option<String> },
    Flush(SyncSender<()>),
}

/// Sending side of the writer thread; the thread ends when this is dropped.
#[derive(Debug)]
pub(super) struct Writer {
    jobs: SyncSender<Job>,
    lost: Arc<AtomicU64>,
    reopen: Arc<AtomicBool>,
}

impl Writer {
    pub(super) fn start(config: &LogConfig, clock: Arc<dyn WallClock>) -> Result<Self, LogError> {
        let file = match &config.file {
            Some(f) => {
                let opened = RotatedFile::open(f.file(), f.rotation(), clock.unix_ms());
                Some(opened.map_err(|source| LogError::File { path: f.file(), source })?)
            }
            None => None,
        };
        let syslog = config.syslog.map(Syslog::connect).transpose()?;
        let (jobs, inbox) = sync_channel(BACKLOG);
        let lost = Arc::new(AtomicU64::new(0));
        let reopen = Arc::new(AtomicBool::new(false));
        let sinks = Sinks {
            stdout: config.stdout,
            journal: is_journal(io::stdout()),
            file,
            syslog,
            clock,
            lost: Arc::clone(&lost),
            reopen: Arc::clone(&reopen),
        };
        thread::Builder::new()
            .name("log-writer".into())
            .spawn(move || sinks.run(&inbox))
            .map_err(LogError::Thread)?;
        Ok(Self { jobs, lost, reopen })
    }

    pub(super) fn send(&self, level: Level, line: Arc<str>, syslog: Option<String>) {
        if self.jobs.try_send(Job::Line { level, line, syslog }).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn reopen(&self) {
        self.reopen.store(true, Ordering::Relaxed);
    }

    /// Waits for the queued lines, but for no longer than [`FLUSH_LIMIT`].
    pub(super) fn flush(&self) {
        let (done, wait) = sync_channel(1);
        let jobs = self.jobs.clone();
        if let Err(TrySendError::Full(job)) = jobs.try_send(Job::Flush(done)) {
            // Without that thread, the wait below ends at once.
            let _ = thread::Builder::new().name("log-flush".into()).spawn(move || drop(jobs.send(job)));
        }
        // The writer is gone, or its output is blocked.
        let _ = wait.recv_timeout(FLUSH_LIMIT);
    }
}

struct Sinks {
    stdout: bool,
    /// Stdout leads to journald, so its lines carry a priority.
    journal: bool,
    file: Option<RotatedFile>,
    syslog: Option<Syslog>,
    clock: Arc<dyn WallClock>,
    lost: Arc<AtomicU64>,
    reopen: Arc<AtomicBool>,
}

impl Sinks {
    fn run(mut self, inbox: &Receiver<Job>) {
        while let Ok(first) = inbox.recv() {
            let mut batch = Vec::new();
            let mut waiting = Vec::new();
            // Everything that has queued up meanwhile goes out in one write.
            for job in std::iter::once(first).chain(inbox.try_iter().take(256)) {
                match job {
                    Job::Line { level, line, syslog } => {
                        batch.push((level, line));
                        if let (Some(sink), Some(text)) = (&mut self.syslog, syslog) {
                            sink.send(level, &text);
                        }
                    }
                    Job::Flush(done) => waiting.push(done),
                }
            }
            let lost = self.lost.swap(0, Ordering::Relaxed);
            if lost > 0 {
                batch.push((
                    Level::Warn,
                    format!("{lost} log lines were lost: the output is too slow\n").into(),
                ));
            }
            self.write(&batch);
            for done in waiting {
                // Whoever waited may have given up.
                let _ = done.send(());
            }
        }
    }

    /// There is nobody to tell about a failing log output, so errors end here.
    fn write(&mut self, batch: &[(Level, Arc<str>)]) {
        for (level, line) in batch {
            match level {
                Level::Error => log_event(Severity::Error, line),
                Level::Warn => log_event(Severity::Warning, line),
                _ => {}
            }
        }
        if self.stdout {
            let text: String = match self.journal {
                true => batch.iter().map(|(level, line)| journal::prefixed(*level, line)).collect(),
                false => batch.iter().map(|(_, line)| &**line).collect(),
            };
            let mut out = io::stdout().lock();
            let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
        }
        if let Some(file) = &mut self.file {
            if self.reopen.swap(false, Ordering::Relaxed) {
                file.reopen();
            }
            for (_, line) in batch {
                let _ = file.write(line.as_bytes(), self.clock.unix_ms());
            }
        }
    }
}
