"""The tutorial for Kubernetes, followed as it is written."""

import runpy

from harness import ROOT, Release, execute, expect, step

PAGE = ROOT / "docs/tutorials/kubernetes.md"


def run(release: Release) -> None:
    """Runs each `sh` block in a shell of its own, and compares its output with the page."""
    page = runpy.run_path(str(ROOT / "tests/manual/page.py"))
    for block in page["steps"](PAGE.read_text()):
        with step(f"line {block.line}"):
            command = ["bash", "-e", "-o", "pipefail", "-c", f"exec 2>&1\n{block.script}"]
            printed = execute(command, release.cluster.env, directory=ROOT).stdout
            expect(block.expected is None or page["matches"](block.expected, printed), f"the output differs:\n{printed}")
