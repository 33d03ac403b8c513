"""Installs Praetor as users do, and runs the README's federation outside the checkout."""

import concurrent.futures
import contextlib
import os
import re
import signal
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from pages import ROOT, Failure, table, write_block
from session import PLAIN, Session

# The demo prints this once all of its checks have passed.
READY = "Ready after"


def run_demo(session: Session, program: Path, directory: Path) -> None:
    """Runs the demo in a network namespace until it is ready, and interrupts it."""
    command = (session.praetor.with_name("test-runner"), "enter", program, "demo")
    with subprocess.Popen(command, cwd=directory, env={"PATH": os.defpath + ":/usr/sbin"}, stdout=subprocess.PIPE, text=True) as demo:
        is_ready = False
        for line in demo.stdout or ():
            print(line, end="", flush=True)
            if READY in line and not is_ready:
                is_ready = True
                demo.send_signal(signal.SIGINT)
    if not is_ready or demo.returncode:
        raise Failure(f"the demo exited with {demo.returncode}, {'after' if is_ready else 'before'} it was ready")


def anonymous_memory(directory: Path) -> int:
    """The KiB of all compilers that write into `directory`."""
    total = 0
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if os.fsencode(directory) in (process / "cmdline").read_bytes():
                total += sum(map(int, re.findall(r"^RssAnon:\s+(\d+)", (process / "status").read_text(), re.MULTILINE)))
    return total


def with_cargo(session: Session) -> str:
    """Builds the last commit from scratch, and measures that."""
    with tempfile.TemporaryDirectory() as name, concurrent.futures.ThreadPoolExecutor(1) as pool:
        directory, done = Path(name), threading.Event()

        def peak_memory() -> int:
            peak = 0
            while not done.wait(1):
                peak = max(peak, anonymous_memory(directory))
            return peak

        peak, began = pool.submit(peak_memory), time.monotonic()
        try:
            places = ("--root", directory, "--target-dir", directory / "target")
            session.run("env", "--chdir", directory, "cargo", "install", "--quiet", "--locked", "--git", ROOT.as_uri(), *places, "praetor", **PLAIN)
        finally:
            done.set()
        rows = [["Time", f"{(time.monotonic() - began) / 60:.0f} min"], ["Peak anonymous memory", f"{peak.result() / (1 << 20):.1f} GiB"]]
        run_demo(session, directory / "bin/praetor", directory)
    write_block("build", table(["Build of `praetor`", "Result"], rows))
    return "`cargo install --git` runs the demo"


def from_package(session: Session) -> str:
    """Unpacks the Debian package. `tests/platforms/run packages` installs it into a clean system."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        session.run(session.praetor.with_name("xtask"), "package", "--out", directory, **PLAIN)
        [package] = directory.glob("*.deb")
        session.run("dpkg-deb", "--extract", package, directory / "root")
        run_demo(session, directory / "root/usr/bin/praetor", directory)
    return "The Debian package runs the demo"
