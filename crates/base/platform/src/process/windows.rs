//! Child processes on Windows, using job objects and `cmd.exe`.

pub use tokio::net::windows::named_pipe::NamedPipeServer as Output;

use super::Options;
use crate::signal::Signal;
use process_wrap::tokio::{ChildWrapper, CommandWrap, CreationFlags, JobObject, KillOnDrop};
use std::{borrow::Cow, ffi::OsStr, fs::File, io, path::Path, process::ExitStatus, time::Duration};
use tokio::{
    net::windows::named_pipe::ServerOptions,
    process::{ChildStdin, Command},
};
use windows_sys::Win32::{
    Foundation::ERROR_TOO_MANY_OPEN_FILES,
    Globalization::{CP_OEMCP, MultiByteToWideChar},
    Networking::WinSock::WSAEMFILE,
    System::Threading::CREATE_NEW_PROCESS_GROUP,
};

/// The file extension that scripts require.
pub const SCRIPT_SUFFIX: &str = ".cmd";

pub(super) const OUT_OF_DESCRIPTORS: [i32; 2] = [WSAEMFILE, ERROR_TOO_MANY_OPEN_FILES.cast_signed()];

/// Builds a command that runs `line` in `shell`, by default `cmd`.
pub fn in_shell(shell: Option<&OsStr>, line: &OsStr) -> Command {
    let shell = shell.unwrap_or("cmd".as_ref());
    let mut command = Command::new(shell);
    if Path::new(shell).file_stem().is_some_and(|name| name.eq_ignore_ascii_case("cmd")) {
        // `cmd` strips the outer quotes and does not understand the usual argument escaping. `/D` skips AutoRun commands.
        command.args(["/D", "/C"]).raw_arg(["\"".as_ref(), line, "\"".as_ref()].join(OsStr::new("")));
    } else {
        // Other shells, such as PowerShell and Bash, take the command line after `-c`.
        command.arg("-c").arg(line);
    }
    command
}

/// Runs a batch file, which only `cmd` can do. The standard library quotes its path.
pub fn script(_shell: Option<&OsStr>, path: &Path) -> io::Result<Command> {
    Ok(Command::new(path))
}

/// A program's output as text: UTF-8, or else the OEM code page, which `cmd` and PowerShell write.
pub fn decode_output(bytes: &[u8]) -> Cow<'_, str> {
    /// Maximum length of a truncated UTF-8 sequence.
    const PARTIAL_MAX: usize = 3;
    let invalid: usize = bytes.utf8_chunks().map(|chunk| chunk.invalid().len()).sum();
    let has_multibyte = bytes.utf8_chunks().any(|chunk| !chunk.valid().is_ascii());
    if invalid > (if has_multibyte { PARTIAL_MAX } else { 0 })
        && let Some(text) = from_oem(bytes)
    {
        return text.into();
    }
    String::from_utf8_lossy(bytes)
}

#[expect(unsafe_code, reason = "one call of the Windows API")]
fn from_oem(bytes: &[u8]) -> Option<String> {
    let (len, mut wide) = (i32::try_from(bytes.len()).ok()?, vec![0; bytes.len()]);
    // SAFETY: both buffers have `len` elements.
    let written = unsafe { MultiByteToWideChar(CP_OEMCP, 0, bytes.as_ptr(), len, wide.as_mut_ptr(), len) };
    (written > 0).then(|| String::from_utf16_lossy(&wide[..written as usize]))
}

/// Always fails, because Windows cannot replace a running process with another program.
pub fn exec(_command: &mut std::process::Command) -> io::Error {
    io::ErrorKind::Unsupported.into()
}

/// Returns `None`, because Windows has no fatal signals.
pub fn fatal_signal(_status: ExitStatus) -> Option<i32> {
    None
}

/// Returns `None`, because Windows has no limit on open files.
pub fn open_files_limit() -> Option<u64> {
    None
}

/// Does nothing, because Windows has no limit on open files to raise.
pub fn raise_open_files(_wanted: u64) -> Option<u64> {
    None
}

/// Creates a pipe for a child's output. It is a named pipe, because reading an anonymous one blocks a thread until every writer closes it.
pub(super) async fn pipe() -> io::Result<(Output, File)> {
    let name = format!(r"\\.\pipe\praetor-{:032x}", rand::random::<u128>());
    let reader = ServerOptions::new()
        .first_pipe_instance(true)
        .max_instances(1)
        .access_outbound(false)
        .create(&name)?;
    let writer = File::options().write(true).open(name)?;
    reader.connect().await?;
    Ok((reader, writer))
}

/// A child process and its descendants. Dropping this before the child exits kills them all.
#[derive(Debug)]
pub struct Group(Box<dyn ChildWrapper>);

impl Group {
    /// Starts the program. It does not get our console's Ctrl+C.
    pub fn spawn(command: Command, options: Options) -> io::Result<Self> {
        let mut command = CommandWrap::from(command);
        if options.is_guarded {
            // Make Windows terminate the job object when its handle closes.
            command.wrap(KillOnDrop);
        }
        command.wrap(CreationFlags(CREATE_NEW_PROCESS_GROUP)).wrap(JobObject).spawn().map(Self)
    }

    /// The program's process ID, until it has been waited for.
    pub fn id(&self) -> Option<u32> {
        self.0.id()
    }

    /// Takes the program's stdin, if that is a pipe.
    pub fn stdin(&mut self) -> Option<ChildStdin> {
        self.0.stdin().take()
    }

    /// Waits for the child, but not for its descendants. Cancel safe.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.0.inner_mut().wait().await
    }

    /// The program's status, if it has exited.
    pub fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        self.0.inner_mut().try_wait()
    }

    /// Kills the group, because Windows has no equivalent of SIGTERM.
    pub fn stop(&mut self, _signal: Signal) {
        self.kill();
    }

    /// Kills the child's job object, unless the child has already been reaped.
    pub fn kill(&mut self) {
        if self.id().is_some() {
            let _exited = self.0.start_kill();
        }
    }

    /// Kills the group immediately, and waits up to `grace` for its processes to exit.
    pub async fn terminate(&mut self, grace: Duration) {
        self.kill();
        // The exit status can be discarded here, because a later `wait` returns it again.
        let _ = tokio::time::timeout(grace, self.0.wait()).await;
    }
}
