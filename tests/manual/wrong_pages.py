"""Proves that `run.py` refuses pages that are wrong. Usage: wrong_pages.py PRAETOR"""

import subprocess
import sys
import tempfile
from pathlib import Path


def block(kind: str, body: str) -> str:
    return f"```{kind}\n{body}\n```\n"


def check(markdown: str, complaint: str | None, *options: str) -> None:
    """Runs a page, which must fail with the given complaint, or pass if none is given."""
    with tempfile.NamedTemporaryFile("w", suffix=".md") as page:
        print(markdown, file=page, flush=True)
        command = [sys.executable, "-B", str(Path(__file__).with_name("run.py")), sys.argv[1], page.name, *options]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert bool(done.returncode) == bool(complaint) and (complaint or "") in done.stdout, f"{markdown}{done.stdout}{done.stderr}"


def main() -> None:
    prints = block("sh", "x=one") + block("sh", "echo $x two; echo three >&2")
    check(prints + block("text", "one   ...\nthree") + block("sh skip", "false"), None)
    check(prints + block("text", "...\nthree"), None)
    for wrong in ("one two\nfour", "one two", "one ...", "three\none two", "one two\nthree\nfour"):
        check(prints + block("text", wrong), "the output differs")
    for failing in ("false\ntrue", "false | cat", "false && true", "praetor no-such-command", "exit 0", "test $UID = 0"):
        check(block("sh", failing), "ended the shell")
    check(block("sh", "until false; do sleep 1; done"), "still runs", "--timeout", "0.2")
    check(prints + block("bash", "false"), "unknown fence")
    check(prints + "```sh\nfalse\n", "not closed")
    check(block("sh skip", "false") + block("text", "unchecked"), "must follow")
    check("No commands.\n", "no `sh` block")


if __name__ == "__main__":
    main()
