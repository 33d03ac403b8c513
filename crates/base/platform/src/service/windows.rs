//! The service control manager and the event log. A process has one service, so its state is global.

use super::{Severity, State};
use std::{
    io,
    os::windows::io::AsRawHandle as _,
    ptr::{null, null_mut},
    sync::{
        Once, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};
use sysinfo::{Pid, ProcessRefreshKind, RefreshKind, System};
use tokio::sync::Notify;
use widestring::{U16CString, u16cstr};
use windows_service::{
    service::{
        ServiceAccess, ServiceControl, ServiceControlAccept, ServiceExitCode, ServiceState, ServiceStatus,
        ServiceType,
    },
    service_control_handler::{self, ServiceControlHandlerResult, ServiceStatusHandle},
    service_dispatcher,
    service_manager::{ServiceManager, ServiceManagerAccess},
};
use windows_sys::Win32::System::EventLog::{
    DeregisterEventSource, EVENTLOG_ERROR_TYPE, EVENTLOG_WARNING_TYPE, RegisterEventSourceW, ReportEventW,
};

/// Windows ignores this name for a service that runs in its own process, so users may register the service under any name.
const NAME: &str = "praetor";
/// Stack size of the thread that runs `main`. It matches Linux's main thread, because Windows provides only 1 or 2 MiB.
const STACK_BYTES: usize = 8 << 20;
/// How long Windows should wait for a start or a stop.
const WAIT_HINT: Duration = Duration::from_secs(120);
/// The event log accepts at most 31,839 UTF-16 units.
const EVENT_BYTES_MAX: usize = 30_000;

static MAIN: OnceLock<fn() -> i32> = OnceLock::new();
static STATUS: OnceLock<ServiceStatusHandle> = OnceLock::new();
static IS_STOPPING: AtomicBool = AtomicBool::new(false);
/// Pending service controls, stored until `Signals` receives them.
pub(crate) static STOP: Notify = Notify::const_new();
pub(crate) static RELOAD: Notify = Notify::const_new();

pub(crate) fn is_service() -> bool {
    STATUS.get().is_some()
}

/// Runs the program, as a service if Windows has started it as one. Returns its exit status.
pub fn run(may_be_service: bool, main: fn() -> i32) -> i32 {
    MAIN.get_or_init(|| main);
    // Start the service dispatcher only if this looks like a service. In any other process it can take ten seconds to fail.
    if may_be_service && looks_like_service() && service_dispatcher::start(NAME, service_main).is_ok() {
        return 0;
    }
    on_large_stack(main)
}

/// Whether the process has no stdout or its parent is the service control manager. Either suggests a service.
fn looks_like_service() -> bool {
    let is_child_of_manager = || {
        let system =
            System::new_with_specifics(RefreshKind::nothing().with_processes(ProcessRefreshKind::nothing()))
                .ok()?;
        let parent = system.process(Pid::from_u32(std::process::id()))?.parent()?;
        Some(system.process(parent)?.name().eq_ignore_ascii_case("services.exe"))
    };
    io::stdout().as_raw_handle().is_null() || is_child_of_manager() == Some(true)
}

fn on_large_stack(main: fn() -> i32) -> i32 {
    /// The exit code of a Rust program that panics.
    const PANICKED: i32 = 101;
    let thread = thread::Builder::new().name("main".into()).stack_size(STACK_BYTES).spawn(main);
    thread.map_or_else(|_| main(), |thread| thread.join().unwrap_or(PANICKED))
}

extern "system" fn service_main(_count: u32, _arguments: *mut *mut u16) {
    let (Some(main), Ok(status)) = (MAIN.get(), service_control_handler::register(NAME, control)) else {
        return;
    };
    STATUS.get_or_init(|| status);
    report(ServiceState::StartPending, ServiceExitCode::NO_ERROR);
    std::panic::set_hook(Box::new(|panic| log_event(Severity::Error, &panic.to_string())));
    // Change the working directory, or relative paths would resolve under System32.
    let code = match std::env::current_exe().and_then(|own| std::env::set_current_dir(own.with_file_name("")))
    {
        Ok(()) => on_large_stack(*main),
        Err(error) => {
            log_event(Severity::Error, &format!("cannot change to the program's directory: {error}"));
            1
        }
    };
    // Report no failure after a requested stop, because Windows may restart a failed service.
    let has_failed = code != 0 && !IS_STOPPING.load(Relaxed);
    let code = if has_failed {
        ServiceExitCode::ServiceSpecific(code.cast_unsigned())
    } else {
        ServiceExitCode::NO_ERROR
    };
    report(ServiceState::Stopped, code);
}

fn control(request: ServiceControl) -> ServiceControlHandlerResult {
    match request {
        ServiceControl::Stop | ServiceControl::Preshutdown => {
            IS_STOPPING.store(true, Relaxed);
            report(ServiceState::StopPending, ServiceExitCode::NO_ERROR);
            STOP.notify_one();
        }
        ServiceControl::ParamChange => RELOAD.notify_one(),
        ServiceControl::Interrogate => {}
        _ => return ServiceControlHandlerResult::NotImplemented,
    }
    ServiceControlHandlerResult::NoError
}

fn report(current_state: ServiceState, exit_code: ServiceExitCode) {
    let Some(handle) = STATUS.get() else { return };
    let is_pending = matches!(current_state, ServiceState::StartPending | ServiceState::StopPending);
    // Use PRESHUTDOWN, because SHUTDOWN arrives later and leaves only a few seconds.
    let controls_accepted = match current_state {
        ServiceState::Running => {
            ServiceControlAccept::STOP
                | ServiceControlAccept::PRESHUTDOWN
                | ServiceControlAccept::PARAM_CHANGE
        }
        _ => ServiceControlAccept::empty(),
    };
    let status = ServiceStatus {
        service_type: ServiceType::OWN_PROCESS,
        current_state,
        controls_accepted,
        exit_code,
        checkpoint: is_pending.into(),
        wait_hint: if is_pending { WAIT_HINT } else { Duration::ZERO },
        process_id: None,
    };
    if let Err(error) = handle.set_service_status(status) {
        log_event(Severity::Error, &format!("cannot report the service's state: {}", os_error(error)));
    }
}

/// Reports the service as running. The service cannot be stopped before this call, so make it before any unbounded wait.
pub fn report_started() {
    static REPORTED: Once = Once::new();
    REPORTED.call_once(|| report(ServiceState::Running, ServiceExitCode::NO_ERROR));
}

/// Writes to the event log when running as a service, since a service has no stdout or stderr. Errors are ignored.
#[expect(unsafe_code, reason = "the crates for the event log are backends of `log` or `tracing`")]
pub fn log_event(severity: Severity, text: &str) {
    if !is_service() {
        return;
    }
    let kind = if severity == Severity::Error { EVENTLOG_ERROR_TYPE } else { EVENTLOG_WARNING_TYPE };
    let text = U16CString::from_str_truncate(text[..text.floor_char_boundary(EVENT_BYTES_MAX)].trim());
    // SAFETY: both strings are NUL-terminated and outlive the calls, and the handle is used only while it is open.
    unsafe {
        let source = RegisterEventSourceW(null(), u16cstr!("Praetor").as_ptr());
        if !source.is_null() {
            ReportEventW(source, kind, 0, 1, null_mut(), 1, 0, &text.as_ptr(), null());
            DeregisterEventSource(source);
        }
    }
}

/// Queries the state of another service. This is a blocking call, and needs no administrator rights.
pub fn state(name: &str) -> io::Result<State> {
    let status = ServiceManager::local_computer(None::<&str>, ServiceManagerAccess::CONNECT)
        .and_then(|manager| manager.open_service(name, ServiceAccess::QUERY_STATUS)?.query_status());
    Ok(match status.map_err(os_error)?.current_state {
        ServiceState::Running => State::Running,
        ServiceState::Stopped => State::Stopped,
        ServiceState::Paused => State::Paused,
        _ => State::Pending,
    })
}

/// Extracts the OS error, which the message of `windows_service::Error` omits.
fn os_error(error: windows_service::Error) -> io::Error {
    if let windows_service::Error::Winapi(cause) = error { cause } else { io::Error::other(error) }
}

/// Always returns `false`, because Windows has no journald.
pub fn is_journal(_stream: impl io::Write) -> bool {
    false
}

/// Always returns `None`: the timestamp is for systemd, which Windows does not have.
pub fn monotonic_usec() -> Option<u64> {
    None
}
