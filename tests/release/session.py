"""Runs the commands of one part, and finds or builds the programs that they need."""

import functools
import os
import re
import shutil
import subprocess
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path

from pages import ROOT, VERSION, Failure

# What `.ci/soak` exports for the test build would make every other build a second one.
PLAIN = {"RUSTC_WORKSPACE_WRAPPER": ""}


@dataclass
class Session:
    """The run of one part."""

    target: Path
    """Cargo's target directory."""
    praetor: Path
    """The test build."""
    seed: int
    log: Path
    began: float = field(default_factory=time.monotonic)

    @property
    def seconds(self) -> float:
        """How long the part has taken."""
        return time.monotonic() - self.began

    def run(self, *command: str | Path, **variables: str) -> str:
        """Runs a command, shows and logs its output, and returns that."""
        print("+", *command, flush=True)
        environment, lines = os.environ | variables, []
        with (
            self.log.open("a") as log,
            subprocess.Popen(
                command, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace"
            ) as process,
        ):
            for line in process.stdout or ():
                lines.append(line)
                for sink in (sys.stdout, log):
                    print(line, end="", file=sink, flush=True)
        if process.returncode:
            raise Failure(f"{command[0]} exited with {process.returncode}; see {self.log}")
        return "".join(lines)

    def soak(self, part: str, **variables: str) -> str:
        """Runs a part of `.ci/soak`."""
        return self.run(ROOT / ".ci/soak", part, **variables)

    def python(self, *arguments: str | Path, isolated: bool = False) -> str:
        """Runs a script that needs the client libraries, if `isolated` in a network namespace of its own."""
        namespace = (self.praetor.with_name("test-runner"), "enter") if isolated else ()
        return self.run(*namespace, self.target / "clients/python/bin/python", "-B", *arguments)

    def jepsen(self, *arguments: str | Path) -> str:
        """Runs `jepsen-lite`."""
        return self.run(self.praetor.with_name("jepsen-lite"), *arguments)

    def release(self, package: str = "praetor") -> Path:
        """The release build of a package's program. It is built alone, so that it has the features that users get."""
        self.run("cargo", "build", "--quiet", "--release", "--locked", "--package", package, **PLAIN)
        return self.target / "release" / package

    def bench(self, *arguments: str | Path) -> str:
        """Runs the benchmark on the release build, unless the arguments name another."""
        ours = () if "--ours" in arguments else ("--ours", self.release())
        return self.run("prlimit", "--nofile=20000", self.release("bench"), *arguments, *ours)

    def tool(self, name: str) -> Path:
        """A program from PATH, or else from conda-forge."""
        if found := shutil.which(name):
            return Path(found)
        prefix = self.target / f"conda-{name}"
        if not prefix.exists():
            self.run("micromamba", "create", "--quiet", "--yes", "--prefix", prefix, "--channel", "conda-forge", name)
        return prefix / "bin" / name

    @property
    def envoy(self) -> Path:
        """The Envoy of the tests."""
        return self.target / "clients/python/envoy"

    @property
    def consul(self) -> Path:
        """A real Consul."""
        return given("PRAETOR_TEST_CONSUL", "the path of Consul 1.21.4")

    @functools.cached_property
    def earlier(self) -> list[Path]:
        """The program of each earlier release, the latest last."""
        directory = given("PRAETOR_TEST_RELEASES", "a directory with the program of each earlier release, named like its version")
        versions = re.findall(r"^## (\d\S*)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
        programs = [directory / version for version in reversed(versions) if version != VERSION]
        if missing := [program.name for program in programs if not os.access(program, os.X_OK)]:
            raise Failure(f"{directory} lacks the programs {', '.join(missing)}")
        return programs


def given(variable: str, what: str) -> Path:
    """A path that the user must provide."""
    if not (path := os.environ.get(variable)) or not Path(path).exists():
        raise Failure(f"set {variable} to {what}")
    return Path(path).resolve()


def find(pattern: str, output: str) -> re.Match[str]:
    """The first match in a command's output, which must have one."""
    if match := re.search(pattern, output, re.MULTILINE):
        return match
    raise Failure(f"the output lacks {pattern!r}")
