"""The mutation tests."""

import json
import os
import re
import shutil
import subprocess

from pages import ROOT, Failure
from session import Session

# The packages of each group of mutants. `.cargo/mutants.toml` has their files.
GROUPS = {
    "acl": ["acl"],
    "certificates": ["connect-ca", "jwks"],
    "proxies": ["mesh", "proxy-core", "proxy-plan"],
    "writes": ["api", "catalog", "http-api", "rpc"],
}


def listed(session: Session, chosen: list[str]) -> list[str]:
    """The lines that each mutant changes. The mutant of a whole function has that function's text."""
    command, path = ("cargo", "mutants", "--list", "--json", *chosen), f"{os.environ['PATH']}:{session.target}/linters/bin"
    output = subprocess.check_output(command, cwd=ROOT, env=os.environ | {"PATH": path})
    return ["".join(re.findall(r"^[-+].*\n", mutant["diff"], re.MULTILINE)) for mutant in json.loads(output)]


def run(packages: list[str], session: Session) -> str:
    """`cargo mutants` fails if one survives that its configuration does not excuse. A resumed run counts with those before it."""
    chosen, output = [f"--package={package}" for package in packages], session.target / f"mutants-{packages[0]}"
    record = output / "mutants.out/release.json"
    resumes = bool(os.environ.get("PRAETOR_MUTANTS_RESUME"))
    if resumes:
        last = json.loads(record.read_text()) if record.exists() else None
        if not last or not set(listed(session, chosen)) <= set(last["mutants"]):
            raise Failure("the last run has not tested this code, so it cannot be resumed")
        session.began -= last["seconds"]
    elif record.parent.exists():
        shutil.rmtree(record.parent)
    try:
        session.soak("mutants", PRAETOR_MUTANTS=" ".join(chosen + ["--iterate"] * resumes), PRAETOR_MUTANTS_OUTPUT=str(output))
    finally:
        if record.parent.exists():
            record.write_text(json.dumps({"mutants": listed(session, chosen), "seconds": session.seconds}))
    return f"None of {len(listed(session, chosen)):,} mutants survives"
