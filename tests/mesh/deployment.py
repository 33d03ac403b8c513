"""Support for scripted deployments: real processes at fixed addresses, operated through the command line.

A script runs in network, mount and PID namespaces of its own. It has no route out, and its processes end with it.
"""

import contextlib
import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING

from datacenter import PATIENCE, Json, ask

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

TIMEOUT = PATIENCE


class Deployment:
    """A working directory and the processes that run in it."""

    def __init__(self, directory: Path) -> None:
        self.dir = directory
        self.env = {"PATH": f"{directory}/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": str(directory)}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, name: str, command: str, env: dict[str, str] | None = None) -> None:
        """Starts a daemon that logs to NAME.log."""
        with (self.dir / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(
                shlex.split(command), cwd=self.dir, env=self.env | (env or {}), stdout=log, stderr=log
            )

    def kill(self, name: str) -> None:
        """Kills a daemon, as a power failure would."""
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def run(self, command: str, env: dict[str, str] | None = None, *, fails: bool = False) -> str:
        """Runs a command and returns its stdout, or its stderr if it is expected to fail."""
        done = subprocess.run(
            shlex.split(command),
            cwd=self.dir,
            env=self.env | (env or {}),
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )
        assert bool(done.returncode) == fails, f"{command}: exit status {done.returncode}\n{done.stdout}{done.stderr}"
        return (done.stderr if fails else done.stdout).strip()

    def json(self, command: str, env: dict[str, str] | None = None) -> Json:
        """Runs a command that prints JSON."""
        return json.loads(self.run(command, env))


def wait_for(what: str, condition: Callable[[], object]) -> None:
    """Polls until the condition is true. A command that fails counts as false."""
    started = time.monotonic()
    failure = None
    while time.monotonic() < started + TIMEOUT:
        try:
            if condition():
                print(f"ok: {what} ({time.monotonic() - started:.1f} s)", flush=True)
                return
        except AssertionError as error:
            failure = error
        time.sleep(0.2)
    raise AssertionError(f"timed out: {what}") from failure


def keep_logs(logs: list[Path]) -> None:
    """Prints the ends of logs, and copies them to a temporary directory that outlasts the script."""
    kept = Path(tempfile.mkdtemp(prefix="logs-"))
    for log in sorted(logs):
        print(f"== {log.name}\n{log.read_text(errors='replace')[-2500:]}")
        shutil.copyfile(log, kept / f"{log.name.removesuffix('.log')}.log")


def answers(port: int, application: str) -> bool:
    """Whether a request to a local port reaches the named test application."""
    return ask(port).text.startswith(f"i am {application}\n")


@contextlib.contextmanager
def isolated(*programs: str) -> Iterator[Deployment]:
    """Re-executes the script in new Linux namespaces. The script's arguments are the paths of `programs`, put on the PATH."""
    if len(sys.argv) != len(programs) + 1:
        sys.exit(f"usage: {sys.argv[0]} {' '.join(programs).upper()}")
    if not os.environ.get("PRAETOR_TEST_ISOLATED"):
        unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        os.execvpe("unshare", [*unshare, sys.executable, "-B", *sys.argv], os.environ | {"PRAETOR_TEST_ISOLATED": "1"})
    with tempfile.TemporaryDirectory(prefix="d") as directory:
        deployment = Deployment(Path(directory))
        # Work on a tmpfs, so that unmounting it also removes whatever the programs mounted below it.
        deployment.run(f"mount -t tmpfs tmpfs {directory}")
        deployment.run("ip link set lo up")
        (deployment.dir / "bin").mkdir()
        for name, path in zip(programs, sys.argv[1:], strict=True):
            (deployment.dir / "bin" / name).symlink_to(Path(path).resolve())
        try:
            yield deployment
        except Exception:
            keep_logs([*deployment.dir.glob("*.log"), *deployment.dir.glob("**/logs/*.stderr.0")])
            raise
        finally:
            for name in list(deployment.processes):
                deployment.kill(name)
            deployment.run(f"umount --lazy {directory}")
