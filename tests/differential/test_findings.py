"""Tests of the comparison itself: a rule must accept nothing but its own difference."""

import unittest

from answers import Answer
from findings import compare, known_rules
from steps import Step


def instance(name, node_id="1"):
    return {"Node": {"Node": name, "ID": node_id}, "Service": {"ID": "web"}}


def reported(praetor, consul, query=""):
    steps = [Step("GET health/service", "GET", f"/v1/health/service/web{query}")]
    findings = compare(steps, Answer(200, praetor), Answer(200, consul))
    return [found.heading.split(":")[1].strip() for found in findings if not any(rule.accepts(found) for rule in known_rules())]


class Rows(unittest.TestCase):
    def test_the_order_counts_unless_a_rule_accepts_it(self):
        rows = [instance("a"), instance("b")]
        assert reported(rows, rows[::-1]) == ["order"]
        assert reported(rows, rows[::-1], "?passing=") == []

    def test_an_accepted_order_hides_no_wrong_field(self):
        assert reported([instance("a"), instance("b", "2")], [instance("b"), instance("a")], "?passing=") == ["[].Node.ID"]

    def test_a_missing_or_other_row_hides_no_wrong_field(self):
        consul = [instance("a"), instance("b")]
        assert reported([instance("b", "2")], consul) == ["length", "[].Node.ID"]
        assert reported([instance("b", "2"), instance("c")], consul) == ["rows", "[].Node.ID"]
