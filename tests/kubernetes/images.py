"""Builds the image under test with `cargo xtask image`."""

import json
import os
import shutil
import subprocess
import tarfile
from pathlib import Path

from harness import ROOT, Programs, execute, expect

ARCHIVE = "praetor-image.tar"


def xtask_image(envoy: Path | None, out: Path) -> list[str | Path]:
    """The command that writes an image archive into the directory `out`."""
    cargo = [os.environ.get("CARGO", "cargo"), "run", "--quiet", "--package", "xtask", "--"]
    xtask = [os.environ["PRAETOR_TEST_XTASK"]] if "PRAETOR_TEST_XTASK" in os.environ else cargo
    return [*xtask, "image", "--out", str(out), *(["--envoy", str(envoy)] if envoy else [])]


def build_image(programs: Programs, scratch: Path, *flags: str) -> Path:
    """Builds the image from stripped copies of the binaries, which import faster."""
    binaries = scratch / "binaries"
    binaries.mkdir(parents=True)
    for program in (programs.praetor, programs.praetor_k8s):
        execute(["strip", "-o", binaries / program.name, program], os.environ)
    execute([*xtask_image(programs.envoy, scratch), "--binaries", binaries, *flags], os.environ, directory=ROOT)
    shutil.rmtree(binaries)
    return scratch / ARCHIVE


def build_release_image(programs: Programs, scratch: Path) -> Path:
    """Builds the image as users do, and extracts its binaries to the paths in `programs` for use on the host."""
    # A release build exceeds the timeout of `execute`, and its progress should be visible.
    done = subprocess.run(xtask_image(programs.envoy, scratch), cwd=ROOT, stdin=subprocess.DEVNULL, check=False)
    expect(done.returncode == 0, f"cargo xtask image exited with {done.returncode}")
    extract(scratch / ARCHIVE, {"usr/bin/praetor": programs.praetor, "usr/bin/praetor-k8s": programs.praetor_k8s})
    return scratch / ARCHIVE


def extract(archive: Path, targets: dict[str, Path]) -> None:
    """Copies executables out of an image's layers."""
    with tarfile.open(archive) as image:
        manifest = image.extractfile("manifest.json")
        assert manifest
        for name in json.load(manifest)[0]["Layers"]:
            with tarfile.open(fileobj=image.extractfile(name)) as layer:
                for member in layer:
                    if (target := targets.get(member.name)) and (content := layer.extractfile(member)):
                        target.parent.mkdir(exist_ok=True)
                        target.write_bytes(content.read())
                        target.chmod(0o755)
    missing = [name for name, target in targets.items() if not target.exists()]
    expect(not missing, f"{archive} lacks {', '.join(missing)}")
