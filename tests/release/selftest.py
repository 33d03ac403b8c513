"""Checks that results reach the pages unchanged, and that no part lacks its place there."""

import re
import unittest

import checks
import figures
import pages


def output(ours: str, consul: str, ratio: str, baseline: str = "–") -> str:
    """What `bench` prints, with the same cells for every figure."""
    rows = (f"| {one.scenario} | what | {one.figure} | {ours} | {consul} | {ratio} | – | – | 1 | {baseline} | first |\n" for one in figures.AGENT + figures.CLIENT)
    return "Compiling\n|---|---|\n" + "".join(rows)


class Pages(unittest.TestCase):
    def test_each_test_has_a_row_and_each_row_a_test(self) -> None:
        page = pages.TESTING.read_text()
        self.assertEqual(re.findall(r"^\| \[`(\S+)`\]", page, re.MULTILINE), list(checks.ALL))
        changed = set(pages.with_row(page, "soak", [pages.STAMP, "Passed", "1 min"]).splitlines()) - set(page.splitlines())
        self.assertEqual(changed, {f"| [`soak`](#soak) | {pages.STAMP} | Passed | 1 min |"})
        self.assertRaises(pages.Failure, pages.with_row, page, "other", [])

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
