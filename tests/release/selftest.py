"""Checks that results reach the pages unchanged, and that no part lacks its place there."""

import os
import re
import tempfile
import tomllib
import unittest
from pathlib import Path
from unittest import mock

import benchmarks
import checks
import figures
import mutants
import pages
import run
from session import Session


def output(ours: str, consul: str, ratio: str, baseline: str = "–") -> str:
    """What `bench` prints, with the same cells for every figure."""
    rows = (f"| {one.scenario} | what | {one.figure} | {ours} | {consul} | {ratio} | – | – | 1 | {baseline} | first |\n" for one in figures.AGENT + figures.CLIENT)
    return "Compiling\n|---|---|\n" + "".join(rows)


def alternatives(glob: str) -> list[str]:
    """The patterns that the braces of a glob stand for."""
    if not (braces := re.search(r"\{(.*?)\}", glob)):
        return [glob]
    return [one for choice in braces[1].split(",") for one in alternatives(glob[: braces.start()] + choice + glob[braces.end() :])]


class Mutants(unittest.TestCase):
    def test_each_glob_matches_and_no_submodule_is_left_out(self) -> None:
        globs = tomllib.loads((pages.ROOT / ".cargo/mutants.toml").read_text())["examine_globs"]
        self.assertEqual([glob for glob in globs if re.search(r"[{,][,}]", glob)], [], "cargo mutants ignores an empty alternative")
        matches = {one: set(pages.ROOT.glob(one)) for glob in globs for one in alternatives(glob)}
        self.assertEqual([one for one, files in matches.items() if not files], [])
        examined = {file for files in matches.values() for file in files if file.suffix == ".rs"}
        inner = {module for file in examined for module in file.with_suffix("").rglob("*.rs")}
        self.assertEqual([module for module in inner - examined if "tests" not in (module.stem, module.parent.name)], [])

    def test_only_a_run_of_the_same_code_is_resumed(self) -> None:
        with tempfile.TemporaryDirectory() as name:

            def attempt(code: list[str], resume: str, earlier: float = 0, seed: int = 7) -> Session:
                session = Session(target := Path(name), target, seed, target)
                session.began -= earlier
                soak = mock.Mock(side_effect=lambda *_, **__: (target / "mutants-acl/mutants.out").mkdir(parents=True, exist_ok=True))
                with mock.patch.multiple(session, soak=soak), mock.patch.object(mutants, "listed", return_value=code):
                    result = mock.patch.dict(os.environ, PRAETOR_MUTANTS_RESUME=resume)(mutants.run)(["acl"], session)
                self.assertEqual("resumed" in result, bool(resume))
                self.assertEqual(soak.call_args.kwargs["PRAETOR_MUTANTS"], "--package=acl" + " --iterate" * bool(resume))
                return session

            self.assertRaisesRegex(pages.Failure, "no run to resume", attempt, ["a"], "1")
            attempt(["a", "excused"], "", earlier=3600)
            self.assertRaises(pages.Failure, attempt, ["a", "changed"], "1")
            self.assertRaisesRegex(pages.Failure, "PRAETOR_SEED=7", attempt, ["a"], "1", seed=8)
            self.assertGreaterEqual(attempt(["a"], "1").seconds, 3600)
            Path(name, "mutants-acl/mutants.out/release.json").write_text('{"mutants": ["a"], "seconds": 1}')
            self.assertRaisesRegex(pages.Failure, "no run to resume", attempt, ["a"], "1")

    def test_a_listing_that_fails_ends_only_its_part(self) -> None:
        with mock.patch("subprocess.run", return_value=mock.Mock(returncode=101)):
            self.assertRaises(pages.Failure, mutants.listed, Session(pages.ROOT, pages.ROOT, 7, pages.ROOT), [])


class Sweeps(unittest.TestCase):
    def test_the_batches_run_each_seed_once_also_after_a_failure(self) -> None:
        passed = "test result: ok. 1 passed"
        session = mock.Mock(seed=7, **{"run.side_effect": ["", passed, pages.Failure(), *[passed] * 4]})
        self.assertRaisesRegex(pages.Failure, "failed: a from seed 207;", checks.sweep, session, 450, "a", "b")
        build, *runs = session.run.mock_calls
        self.assertEqual(build.args[-1], "--no-run")
        batches = [(call.args[-1], int(call.kwargs["PRAETOR_SIM_FIRST_SEED"]), int(call.kwargs["PRAETOR_SIM_SEEDS"])) for call in runs]
        self.assertEqual(batches, [(test, *batch) for test in "ab" for batch in ((7, 200), (207, 200), (407, 50))])


class Pages(unittest.TestCase):
    def test_each_test_has_a_row_and_each_row_a_test(self) -> None:
        page = pages.TESTING.read_text()
        self.assertEqual(re.findall(r"^\| \[`(\S+)`\]", page, re.MULTILINE), list(checks.ALL))
        changed = set(pages.with_row(page, "soak", [pages.STAMP, "Passed", "1 min"]).splitlines()) - set(page.splitlines())
        self.assertEqual(changed, {f"| [`soak`](#soak) | {pages.STAMP} | Passed | 1 min |"})
        self.assertRaises(pages.Failure, pages.with_row, page, "other", [])

    def test_a_test_that_ends_in_any_error_loses_its_earlier_result(self) -> None:
        with tempfile.TemporaryDirectory() as name, mock.patch.object(pages, "TESTING", page := Path(name, "testing.md")):
            page.write_text(f"| [`soak`](#soak) | {pages.STAMP} | Passed | 1 min |\n")
            with mock.patch.dict(checks.ALL, soak=mock.Mock(side_effect=KeyError)):
                self.assertRaises(KeyError, run.run, "soak", Session(page, page, 7, page))
            self.assertEqual(pages.rows_of(page.read_text()), [["[`soak`](#soak)", "<!--version-->none", "Not passed, with seed 7", ""]])

    def test_a_benchmark_that_fails_is_marked_until_it_passes(self) -> None:
        with tempfile.TemporaryDirectory() as name, mock.patch.object(pages, "BENCHMARKS", page := Path(name, "benchmarks.md")):
            page.write_text("# Benchmarks\n")
            with mock.patch.dict(benchmarks.ALL, scale=mock.Mock(side_effect=[KeyError, KeyError, {}])):
                for _ in range(2):
                    self.assertRaises(KeyError, run.run, "scale", Session(page, page, 7, page))
                    self.assertEqual(page.read_text(), "# Benchmarks\n\nThe last run of `scale` has <!--version-->not passed.\n")
                run.run("scale", Session(page, page, 7, page))
            self.assertEqual(page.read_text(), "# Benchmarks\n")

    def test_each_block_names_its_version_and_is_replaced_alone(self) -> None:
        for text in (page.read_text() for page in pages.PAGES):
            for name, content in re.findall(r"<!--results:(\S+)-->\n\n(.*?)\n<!--/results-->", text, re.DOTALL):
                self.assertEqual(content.count("<!--version-->"), 1, name)
                self.assertEqual(pages.with_block(pages.with_block(text, name, "other\n") or "", name, content), text)
            self.assertIsNone(pages.with_block(text, "absent", ""))

    def test_a_loss_is_shown_as_one(self) -> None:
        behind = output("8000 (7900 to 8100)", "10000", "0.80x (0.79 to 0.81)")
        self.assertIn("| KV reads | 8,000/s | 10,000/s | 0.8x | 0.79 to 0.81 |", figures.comparison(behind, figures.CLIENT))
        self.assertIn("| Memory of an idle server | **25 % larger** |", figures.summary(behind))

    def test_a_missing_figure_gives_no_ratio(self) -> None:
        silent = output("8000", "0.000 (0.000 to 2.000)", "4000.00x")
        self.assertIn("| KV reads | 8,000/s | none |  |  |", figures.comparison(silent, figures.CLIENT))
        for text in (silent, ""):
            self.assertRaises(pages.Failure, figures.summary, text)

    def test_only_a_regression_that_repeats_counts(self) -> None:
        self.assertEqual(figures.regressions(output("1", "–", "–", "0.70x (0.60 to 0.85)")), [])
        self.assertEqual(len(figures.regressions(output("1", "–", "–", "0.70x (0.60 to 0.79)"))), len(figures.AGENT))


if __name__ == "__main__":
    unittest.main()
