"""Waits for conditions."""

import time
from collections.abc import Callable


def wait_for[T](what: str, look: Callable[[], T | None], seconds: float = 120) -> T:
    """Calls `look` until its result is true, and returns that. A failed assertion in it means "not yet"."""
    deadline = time.monotonic() + seconds
    pause = 0.1
    while True:
        try:
            if found := look():
                return found
            last = repr(found)
        except AssertionError as error:
            last = str(error)
        assert time.monotonic() < deadline, f"waited {seconds} s for {what}: {last}"
        time.sleep(pause)
        pause = min(pause * 1.3, 1)
