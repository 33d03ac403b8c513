"""Draws the chart of the benchmark page."""

from pathlib import Path

import matplotlib.pyplot as plt
from figures import rounded


def draw(ratios: dict[str, float], path: Path) -> None:
    """Draws the ratios as bars that start at parity, on a logarithmic axis."""
    plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "praetor"})
    figure, axes = plt.subplots(figsize=(9, 7), layout="constrained")
    axes.barh(list(ratios), [ratio - 1 for ratio in ratios.values()], left=1)
    for position, ratio in enumerate(ratios.values()):
        axes.text(max(ratio, 1) * 1.05, position, f"{rounded(round(ratio, 1))}x", va="center")
    axes.set_xscale("log")
    axes.set_xlim(min(1, *ratios.values()) * 0.8, max(ratios.values()) * 2)
    axes.set_ylim(len(ratios) - 0.4, -0.6)
    axes.xaxis.set_major_formatter("{x:g}x")
    axes.set_xlabel("Praetor relative to Consul (higher is better, log scale)")
    axes.axvline(1, color="black", linewidth=1)
    axes.spines[["top", "right"]].set_visible(False)
    figure.savefig(path, metadata={"Date": None})
