"""Starts labs (test clusters), and tears them down no matter how this process exits."""

import contextlib
import ctypes
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from harness import APP_IMAGE, LAB, Cluster, Failure, execute, step

CLONE_NEWNET = 0x40000000


def isolate_network() -> None:
    """Moves this thread, and the threads and processes that it starts, into a new network namespace."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise Failure(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
    execute(["ip", "link", "set", "lo", "up"], os.environ)


def fetch() -> str:
    """Downloads the test cluster's software unless it is cached, and returns the cache directory."""
    return execute([LAB, "fetch"], os.environ).stdout.strip()


@contextlib.contextmanager
def running_lab(cache: str, name: str, **variables: str) -> Iterator[Path]:
    """Starts a lab (a local Kubernetes test cluster) in this thread's network namespace."""
    # Create the lab's directory inside the cache, so that its software can be hard-linked instead of copied.
    directory = tempfile.mkdtemp(prefix="test-", dir=cache)
    env = os.environ | variables | {"K8S_LAB": directory}
    # The reaper tears the lab down when its stdin closes, which happens even if this process is killed.
    reaper = ["sh", "-c", 'read -r _; "$0" down && rm -rf "$K8S_LAB"', str(LAB)]
    with subprocess.Popen(reaper, env=env, stdin=subprocess.PIPE, start_new_session=True):
        with step(f"start {name}"):
            execute([LAB, "up"], env)
        yield Path(directory)


@contextlib.contextmanager
def own_lab() -> Iterator[Path]:
    """Starts a lab (a local Kubernetes test cluster) in a new network namespace."""
    cache = fetch()
    # Hide the cluster's addresses, and the ports of servers run outside Kubernetes, from the host and other tests.
    isolate_network()
    with running_lab(cache, "the cluster") as directory:
        yield directory


def load_images(cluster: Cluster, *archives: Path) -> None:
    """Imports our images and the application image."""
    for archive in archives:
        cluster.run("sh", "-c", '"$0" import <"$1"', LAB, archive)
    cluster.archives += archives
    cluster.run(LAB, "image", APP_IMAGE)


@contextlib.contextmanager
def second_cluster(first: Cluster) -> Iterator[Cluster]:
    """A second cluster with the images of `first`, in the next address range. The clusters reach each other's nodes, not pods."""
    high, low, *_ = first.node.split(".")
    with running_lab(fetch(), "a second cluster", K8S_LAB_NET=f"{high}.{(int(low) + 1) % 256}") as directory:
        second = Cluster(directory, first.programs, Path(tempfile.mkdtemp(dir=first.scratch)))
        first.run(LAB, "link", directory)
        load_images(second, *first.archives)
        try:
            yield second
        except Exception:
            print("=== the second cluster", second.describe(), "=== end of the second cluster", sep="\n", flush=True)
            raise
