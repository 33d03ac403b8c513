"""The threads of the rehearsal, and their clock."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, ClassVar

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

BEGAN = time.monotonic()


def now() -> int:
    """Microseconds since the start."""
    return int((time.monotonic() - BEGAN) * 1e6)


def on_all[Item](items: Iterable[Item], action: Callable[[Item], object]) -> None:
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(action, items))


class Loop:
    """Repeats an action until it is stopped or fails. `pace` is the seconds between two, which limits the load."""

    failures: ClassVar[list[Exception]] = []

    def __init__(self, name: str, action: Callable[[], object], pace: float) -> None:
        self.action, self.pace = action, pace
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.repeat, name=name, daemon=True)
        self.thread.start()

    def repeat(self) -> None:
        try:
            while not self.stopping.wait(self.pace):
                self.action()
        except Exception as error:
            error.add_note(f"in {self.thread.name} at {time.strftime('%T')}")
            self.failures.append(error)
            raise

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()

    @classmethod
    def raise_failures(cls) -> None:
        if cls.failures:
            raise ExceptionGroup("clients have failed", cls.failures)
