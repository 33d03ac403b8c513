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
    done = subprocess.run(command, cwd=ROOT, env=os.environ | {"PATH": path}, stdout=subprocess.PIPE, check=False)
    if done.returncode:
        raise Failure(f"`cargo mutants --list` exited with {done.returncode}")
    return ["".join(re.findall(r"^[-+].*\n", mutant["diff"], re.MULTILINE)) for mutant in json.loads(done.stdout)]


def run(packages: list[str], session: Session) -> str:
    """`cargo mutants` fails if one survives that its configuration does not excuse.

    A resumed run counts with those before it. Its result says so, because only the mutated lines are known to be the same.
    """
    chosen, output = [f"--package={package}" for package in packages], session.target / f"mutants-{packages[0]}"
    record = output / "mutants.out/release.json"
    resumes = bool(os.environ.get("PRAETOR_MUTANTS_RESUME"))
    if resumes:
        last = json.loads(record.read_text()) if record.exists() else None
        if not last or "seed" not in last:
            raise Failure("there is no run to resume. Unset PRAETOR_MUTANTS_RESUME to start again")
        if not set(listed(session, chosen)) <= set(last["mutants"]):
            raise Failure("the last run has not tested this code. Unset PRAETOR_MUTANTS_RESUME to start again")
        if last["seed"] != session.seed:
            raise Failure(f"set PRAETOR_SEED={last['seed']} to resume the last run")
        session.began -= last["seconds"]
    elif record.parent.exists():
        shutil.rmtree(record.parent)
    try:
        session.soak("mutants", PRAETOR_MUTANTS=" ".join(chosen + ["--iterate"] * resumes), PRAETOR_MUTANTS_OUTPUT=str(output))
    finally:
        if record.parent.exists():
            record.write_text(json.dumps({"mutants": listed(session, chosen), "seconds": session.seconds, "seed": session.seed}))
    return f"None of {len(listed(session, chosen)):,} mutants survives" + ", in a resumed run" * resumes
