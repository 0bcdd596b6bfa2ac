"""The bound of reserve_first, with a timer that the test controls."""

from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from assent_tx import _places
from assent_tx._io import Job, block
from assent_tx._places import Place, Places


class Clock:
    now = lag = 0.0

    def monotonic(self) -> float:
        self.now += self.lag
        return self.now


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    monkeypatch.setattr(_places, "time", clock := Clock())
    return clock


class Burst:
    """Numbered calls, and the IO on which they wait."""

    def __init__(self, limit: int, count: int):
        self.places = Places(limit, self)
        self.timers: list[Job] = []
        self.calls: list[Place] = []
        self._waits: list[Coroutine[Any, Any, None]] = []
        for _ in range(count):
            self.arrive()

    def arrive(self) -> None:
        self.calls.append(Place())
        self._waits.append(self.places.take(self.calls[-1], 1))
        next(self._waits[-1].__await__(), None)

    def admitted(self) -> list[int]:
        return [n for n, call in enumerate(self.calls) if call.done()]

    def wait(self, *_: object) -> "Burst":
        return self

    def __await__(self) -> Any:
        yield

    async def sleep(self, _: float) -> None:
        pass

    def every(self, _: float, job: Job) -> Callable[[], None]:
        self.timers.append(job)
        return lambda: self.timers.remove(job) if job in self.timers else None


def test_places_alternate_between_the_oldest_and_the_newest() -> None:
    burst, order = Burst(limit=2, count=7), [0, 1]
    for _ in range(5):
        burst.places.free(burst.calls[order[-1]])
        (admitted,) = set(burst.admitted()) - set(order)
        order.append(admitted)
    assert order == [0, 1, 2, 6, 3, 5, 4]


def test_slow_submission_frees_its_place_and_counts_again() -> None:
    burst = Burst(limit=1, count=3)
    with burst.places.submitting(burst.calls[0]):
        block(burst.timers[0]())
        assert (burst.admitted(), burst.timers) == ([0, 2], [])
    burst.places.free(burst.calls[2])
    assert burst.admitted() == [0, 2]
    burst.places.free(burst.calls[0])
    assert burst.admitted() == [0, 1, 2]


def test_slow_submission_keeps_its_place_while_the_process_is_behind(clock: Clock) -> None:
    burst = Burst(limit=1, count=2)
    with burst.places.submitting(burst.calls[0]):
        clock.lag = 0.1
        block(burst.timers[0]())
        assert burst.admitted() == [0]
        clock.lag = 0
        block(burst.timers[0]())
        assert burst.admitted() == [0, 1]


def test_timer_that_races_with_the_response_frees_nothing() -> None:
    burst = Burst(limit=1, count=2)
    with burst.places.submitting(burst.calls[0]):
        (late,) = burst.timers
    assert burst.timers == []
    block(late())
    assert burst.admitted() == [0]


def test_call_that_stops_waiting_gets_no_place() -> None:
    burst = Burst(limit=1, count=3)
    for n in 2, 0, 0:
        burst.places.free(burst.calls[n])
    burst.arrive()
    assert burst.admitted() == [0, 1]


def test_child_process_has_all_places() -> None:
    burst = Burst(limit=1, count=2)
    burst.places.after_fork()
    burst.arrive()
    burst.places.free(burst.calls[0])
    burst.arrive()
    assert burst.admitted() == [0, 2]
