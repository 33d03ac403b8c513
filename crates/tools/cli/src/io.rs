//! What a command sees of its process: environment and standard streams.

use crate::text::{escaped, printable};
use platform::service::{Severity, log_event};
use std::{
    collections::BTreeMap,
    ffi::OsString,
    io::{self, BufRead, Read, Write},
};

/// Environment variables, read once, and the one argument that may be more than text.
#[derive(Clone, Default)]
pub struct Env {
    vars: BTreeMap<String, String>,
    /// DATA of `kv put` as it was given.
    data: Option<Vec<u8>>,
}

impl std::fmt::Debug for Env {
    /// Names alone: values may be tokens.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.vars.keys()).finish()
    }
}

impl Env {
    /// The process's own.
    pub fn from_process() -> Self {
        platform::process::variables().into_iter().collect()
    }

    /// The command line as text. Only what `kv put` stores may be any bytes; elsewhere they would arrive changed.
    pub(crate) fn take_arguments(&mut self, args: Vec<OsString>) -> Result<Vec<String>, String> {
        let stores = args.get(1).is_some_and(|a| a == "kv") && args.get(2).is_some_and(|a| a == "put");
        // Flags stand before KEY, so DATA is the last one.
        let data = args.len().checked_sub(1).filter(|last| stores && *last > 3);
        let mut out = Vec::with_capacity(args.len());
        for (i, arg) in args.into_iter().enumerate() {
            out.push(match arg.into_string() {
                Ok(text) => text,
                Err(raw) if i == 0 => raw.to_string_lossy().into_owned(),
                Err(raw) if data == Some(i) => {
                    let text = raw.to_string_lossy().into_owned();
                    self.data = Some(raw.into_encoded_bytes());
                    text
                }
                Err(_raw) => return Err(format!("Argument {i} of the command line is not UTF-8 text")),
            });
        }
        Ok(out)
    }

    /// DATA of `kv put` where it is not text.
    pub(crate) fn data(&self) -> Option<&[u8]> {
        self.data.as_deref()
    }

    /// The value of `name` unless unset or empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.vars.get(name).map(String::as_str).filter(|v| !v.is_empty())
    }
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Env {
    fn from_iter<T: IntoIterator<Item = (K, V)>>(vars: T) -> Self {
        Self { vars: vars.into_iter().map(|(k, v)| (k.into(), v.into())).collect(), data: None }
    }
}

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// Its height.
    pub lines: usize,
    /// Its width.
    pub columns: usize,
}

/// The standard streams.
pub trait Streams {
    /// Reads stdin to its end.
    fn read_stdin(&mut self) -> io::Result<Vec<u8>>;
    /// Reads stdin to its end, and may stop after `limit` bytes.
    fn read_stdin_up_to(&mut self, _limit: u64) -> io::Result<Vec<u8>> {
        self.read_stdin()
    }
    /// Reads one line of stdin, for a question to whom sits there.
    fn read_line(&mut self) -> io::Result<String> {
        let all = self.read_stdin()?;
        Ok(String::from_utf8_lossy(&all).lines().next().unwrap_or_default().to_owned())
    }
    /// Writes a result.
    fn write_stdout(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Writes an error or a warning.
    fn write_stderr(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// The size of the terminal, if stdout is one.
    fn terminal_size(&self) -> Option<Size> {
        None
    }
}

/// The process's own streams.
#[derive(Clone, Copy, Default, Debug)]
pub struct StdIo;

impl Streams for StdIo {
    fn read_stdin(&mut self) -> io::Result<Vec<u8>> {
        self.read_stdin_up_to(u64::MAX)
    }
    fn read_stdin_up_to(&mut self, limit: u64) -> io::Result<Vec<u8>> {
        let mut data = Vec::new();
        io::stdin().lock().take(limit).read_to_end(&mut data)?;
        Ok(data)
    }
    fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        io::stdin().lock().read_line(&mut line)?;
        Ok(line)
    }
    fn write_stdout(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut out = io::stdout().lock();
        out.write_all(bytes).and_then(|()| out.flush())
    }
    fn write_stderr(&mut self, bytes: &[u8]) -> io::Result<()> {
        io::stderr().lock().write_all(bytes)
    }
    fn terminal_size(&self) -> Option<Size> {
        let terminal = console::Term::stdout();
        // A Windows console obeys escape sequences only after this call.
        terminal.features().colors_supported();
        // A terminal that does not know its size, such as a serial line, counts as 80 by 24.
        let (lines, columns) = terminal.is_term().then(|| terminal.size())?;
        Some(Size { lines: lines.into(), columns: columns.into() })
    }
}

/// The streams, as commands use them. A reader that went away is not their concern: the exit code says how they went.
pub(crate) struct Io<'a>(pub(crate) &'a mut dyn Streams);

impl Io<'_> {
    /// Prints one or more lines of output, as [`Self::show`] does.
    pub(crate) fn say(&mut self, line: impl AsRef<str>) {
        self.show(format!("{}\n", line.as_ref()).as_bytes());
    }

    /// Prints what may contain others' text. A terminal gets its control characters escaped, and a pipe or file gets it as it is.
    pub(crate) fn show(&mut self, bytes: &[u8]) {
        self.put_for_reader(bytes, escaped_lines);
    }

    /// As [`Self::show`], for a command that fails if its output is lost.
    pub(crate) fn try_show(&mut self, text: &str) -> io::Result<()> {
        self.write_for_reader(text.as_bytes(), escaped_lines)
    }

    /// As [`Self::show`], for a name, whose line breaks would look like further names.
    pub(crate) fn show_name(&mut self, name: &str) {
        self.put_for_reader(name.as_bytes(), printable);
    }

    /// Prints a line of a list of names.
    pub(crate) fn say_name(&mut self, name: impl AsRef<str>) {
        self.put_for_reader(format!("{}\n", name.as_ref()).as_bytes(), |line| {
            printable(line.strip_suffix('\n').unwrap_or(line)) + "\n"
        });
    }

    /// Prints a JSON document as it is, and a line break.
    pub(crate) fn say_json(&mut self, json: impl AsRef<str>) {
        self.put(format!("{}\n", json.as_ref()).as_bytes());
    }

    /// Whether stdout is a terminal.
    pub(crate) fn is_terminal(&self) -> bool {
        self.0.terminal_size().is_some()
    }

    fn put_for_reader(&mut self, bytes: &[u8], escape: fn(&str) -> String) {
        let _ = self.write_for_reader(bytes, escape);
    }

    fn write_for_reader(&mut self, bytes: &[u8], escape: fn(&str) -> String) -> io::Result<()> {
        let safe = escape(&String::from_utf8_lossy(bytes));
        let shown = if safe.as_bytes() != bytes && self.is_terminal() { safe.as_bytes() } else { bytes };
        self.0.write_stdout(shown)
    }

    /// Prints bytes as they are, also to a terminal.
    pub(crate) fn put(&mut self, bytes: &[u8]) {
        let _ = self.0.write_stdout(bytes);
    }

    /// Prints a line on the error stream.
    pub(crate) fn warn(&mut self, line: impl AsRef<str>) {
        self.report(Severity::Warning, line.as_ref());
    }

    /// Reports that a command succeeded without an effect, and what the user can do about it.
    pub(crate) fn unchanged(&mut self, why: impl AsRef<str>, remedy: &str) {
        self.warn(format!("Nothing changed: {}. {remedy}", why.as_ref()));
    }

    /// Prints why the command has failed.
    pub(crate) fn error(&mut self, line: impl AsRef<str>) {
        self.report(Severity::Error, line.as_ref());
    }

    fn report(&mut self, severity: Severity, line: &str) {
        let line = escaped_lines(line);
        log_event(severity, &line);
        let _ = self.0.write_stderr(format!("{line}\n").as_bytes());
    }
}

/// Escapes control characters, except for tabs and line ends.
fn escaped_lines(text: &str) -> String {
    Vec::from_iter(text.split("\r\n").map(|part| escaped(part, |c| matches!(c, '\n' | '\t')))).join("\r\n")
}
