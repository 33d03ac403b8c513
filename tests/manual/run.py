"""Follows a page of the manual: runs its `sh` blocks in one shell and compares what they print with the page.

The page runs in network, mount and PID namespaces of its own. It has no route out, and its processes and files end with it.
`prerequisites` provides what a guide assumes. Other pages get an empty directory and an unprivileged user.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from page import PageError, Step, matches, steps

HERE = Path(__file__).resolve().parent
NOBODY = 65534


class Shell:
    """A Bash that keeps its variables, functions and jobs from one step to the next, and exits when a command fails."""

    def __init__(self, root: Path, env: dict[str, str], user: int) -> None:
        self.files = root / "steps"
        for directory in (self.files, root / "home"):
            directory.mkdir()
            os.chown(directory, user, user)
        bash = ["bash", "-e", "-o", "pipefail"]
        self.process = subprocess.Popen(
            bash, stdin=subprocess.PIPE, text=True, cwd=root / "home", env=env, user=user, group=user, extra_groups=[]
        )

    def run(self, step: Step, timeout: float) -> str:
        """Runs a step's script and returns its stdout and stderr."""
        script, output, done = (self.files / f"{step.line}.{suffix}" for suffix in ("sh", "out", "done"))
        script.write_text(step.script)
        print(f"source {script} </dev/null >{output} 2>&1; : >{done}", file=self.process.stdin, flush=True)
        deadline = time.monotonic() + timeout
        while not done.exists():
            status = self.process.poll()
            if status is not None or time.monotonic() > deadline:
                problem = f"still runs after {timeout:g} s" if status is None else f"ended the shell with status {status}"
                printed = output.read_text(errors="replace")[-3000:] if output.exists() else ""
                raise PageError(f"line {step.line}: the block {problem}\n{step.script}-- printed:\n{printed}")
            time.sleep(0.02)
        return output.read_text(errors="replace")


def follow(shell: Shell, page: Path, timeout: float) -> bool:
    """Returns whether all output matches the page. Continues after a mismatch, to report every one."""
    right = True
    try:
        for step in steps(page.read_text()):
            started = time.monotonic()
            printed = shell.run(step, timeout)
            if step.expected is None or matches(step.expected, printed):
                print(f"ok: line {step.line} ({time.monotonic() - started:.1f} s)")
            else:
                print(f"{page}: line {step.line}: the output differs\n-- expected:\n{step.expected}-- printed:\n{printed}")
                right = False
    except PageError as error:
        print(f"{page}: {error}")
        return False
    return right


def prepare(root: Path, praetor: Path, page: Path, resolved: Path | None) -> Shell:
    """Sets up the environment that the page assumes."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # Mount the binary, because the unprivileged user may be unable to enter its directory.
    (root / "bin").mkdir()
    (root / "bin/praetor").touch()
    subprocess.run(["mount", "--bind", "-o", "ro", praetor, root / "bin/praetor"], check=True)
    env = {"PATH": f"{root}/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": f"{root}/home", "MANUAL_ROOT": str(root)}
    if page.parent.name != "how-to":
        return Shell(root, env, NOBODY)
    shutil.copytree(HERE / "bin", root / "bin", dirs_exist_ok=True)
    if resolved:
        env |= {"MANUAL_RESOLVED": str(resolved), "PATH": f"{env['PATH']}:{resolved}/bin"}
    subprocess.run([HERE / "prerequisites", page.stem], cwd=root, env=env, stdin=subprocess.DEVNULL, timeout=300, check=True)
    return Shell(root, env | {"BASH_ENV": f"{root}/profile"}, 0)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("praetor", type=Path)
    parser.add_argument("page", type=Path)
    parser.add_argument("--resolved", type=Path, help="the directory of the part `resolved` of tests/install")
    parser.add_argument("--timeout", type=float, default=os.environ.get("PRAETOR_TEST_TIMEOUT", "120"), help="seconds that a block may take")
    args = parser.parse_args()
    if os.getpid() != 1 or "MANUAL_ROOT" not in os.environ:
        # Use /tmp instead of TMPDIR, which the unprivileged user may be unable to enter.
        with tempfile.TemporaryDirectory(prefix="manual", dir="/tmp") as directory:
            unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
            env = os.environ | {"MANUAL_ROOT": directory}
            return subprocess.run([*unshare, sys.executable, "-Bu", *sys.argv], env=env, check=False).returncode
    root = Path(os.environ["MANUAL_ROOT"])
    os.umask(0o022)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", root], check=True)
    right = False
    try:
        shell = prepare(root, args.praetor.resolve(), args.page.resolve(), args.resolved and args.resolved.resolve())
        right = follow(shell, args.page, args.timeout)
    finally:
        for log in [] if right else sorted([*root.glob("*.log"), *root.glob("home/**/*.log")]):
            print(f"== {log.name}\n{log.read_text(errors='replace')[-1500:]}")
            shutil.copyfile(log, Path(tempfile.mkdtemp(prefix="log-")) / log.name)
    return 0 if right else 1


if __name__ == "__main__":
    sys.exit(main())
