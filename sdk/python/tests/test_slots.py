"""The bound of reserve_first, in virtual time."""

import heapq
import itertools
import math
from collections.abc import Callable, Coroutine, Generator
from concurrent.futures import Future
from typing import Any

import pytest

from assent_tx import Rejected, _slots
from assent_tx._io import Job, block
from assent_tx._slots import Slot, Slots

LIMIT = 128  # the default
SLOW = 0.25
TIMEOUT = 10.0


class Loop:
    """The clock and the IO. A coroutine waits by yielding a future."""

    def __init__(self) -> None:
        self.now = 0.0
        self.timers: dict[Job, None] = {}
        self._events: list[tuple[float, int, Callable[[], object]]] = []
        self._sequence = itertools.count()

    def monotonic(self) -> float:
        return self.now

    def later(self, seconds: float, event: Callable[[], object]) -> None:
        heapq.heappush(self._events, (self.now + seconds, next(self._sequence), event))

    def advance(self, seconds: float) -> None:
        end = self.now + seconds
        while self._events and self._events[0][0] <= end:
            self.now, _, event = heapq.heappop(self._events)
            event()
        self.now = end

    def resume(self, call: Coroutine[Any, Any, None]) -> None:
        if (awaited := next(call.__await__(), None)) is not None:
            awaited.add_done_callback(lambda _: self.later(0, lambda: self.resume(call)))

    def wait(self, future: Future[Any], _: float) -> Until:
        return Until(future)

    def sleep(self, seconds: float) -> Until:
        future = Future[None]()
        self.later(seconds, lambda: future.set_result(None))
        return Until(future)

    def every(self, seconds: float, job: Job) -> Callable[[], None]:
        def tick() -> None:
            if job in self.timers:
                self.later(seconds, tick)
                block(job())

        self.timers[job] = None
        self.later(seconds, tick)
        return lambda: self.timers.pop(job, None)


class Until:
    def __init__(self, future: Future[Any]):
        self._future = future

    def __await__(self) -> Generator[Future[Any]]:
        yield self._future


@pytest.fixture
def loop(monkeypatch: pytest.MonkeyPatch) -> Loop:
    monkeypatch.setattr(_slots, "time", loop := Loop())
    return loop


class Burst:
    """Numbered calls that wait for a slot. The test takes their further steps."""

    def __init__(self, loop: Loop, limit: int, count: int):
        self._loop = loop
        self.slots = Slots(limit, loop)
        self.calls: list[Slot] = []
        for _ in range(count):
            self.arrive()

    def arrive(self) -> None:
        self.calls.append(Slot())
        self._loop.resume(self.slots.take(self.calls[-1], 1))

    def admitted(self) -> list[int]:
        return [n for n, call in enumerate(self.calls) if call.done()]


class Service:
    """Orders that get their connections at once. `delay` returns how long a submission waits for its mark."""

    def __init__(self, loop: Loop, slots: Slots, delay: Callable[[], float] = lambda: 0):
        self._loop, self._slots, self._delay = loop, slots, delay
        self.submitted = self.committed = 0

    def order(self, count: int) -> None:
        for _ in range(count):
            self._loop.resume(self._order())

    async def _order(self) -> None:
        await self._slots.take(slot := Slot(), math.inf)
        with self._slots.submitting(slot):
            self.submitted += 1
            await self._loop.sleep(delay := self._delay())
        self._slots.free(slot)
        self.committed += delay <= TIMEOUT


def test_late_calls_get_slots_last_and_newest_first(loop: Loop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loop, "wait", lambda _, seconds: loop.sleep(seconds))
    slots, events = Slots(1, loop), []

    async def call(name: str, seconds: float) -> None:
        slot = Slot()
        slot.add_done_callback(lambda _: (events.append(name), slots.free(slot)))
        try:
            await slots.take(slot, seconds)
        except Rejected as error:
            events.append((error.reason, loop.now))
            slots.free(slot)

    block(slots.take(first := Slot(), 1))
    for name, seconds in {"older late": 20, "in time": 21, "expired": 12, "newer late": 20}.items():
        loop.resume(call(name, seconds))
    loop.advance(15)
    slots.free(first)
    assert events == [("OVERLOADED", 12), "in time", "newer late", "older late"]


# If every submission freed its slot after 250 ms, 512 a second would join a queue that serves 200. The queue may be
# the coordinator's, or that of this process's event loop.
@pytest.mark.parametrize("stall", [0, 3])
def test_burst_does_not_flood_a_slow_coordinator(loop: Loop, stall: float) -> None:
    free_at = stall

    def queue() -> float:
        nonlocal free_at
        free_at = max(free_at, loop.now) + 0.005
        return free_at - loop.now

    bank = Service(loop, Slots(LIMIT, loop), queue)
    bank.order(2500)
    loop.advance(stall + 2500 * 0.005 + 1)
    assert bank.committed == 2500


@pytest.mark.parametrize("each", [0.03, 3])
def test_hot_key_does_not_hold_up_other_orders(loop: Loop, each: float) -> None:
    slots, turns = Slots(LIMIT, loop), itertools.count(1)
    hot, bank = Service(loop, slots, lambda: next(turns) * each), Service(loop, slots)
    hot.order(600)
    for rounds in range(1, 9):
        hot.order(100)
        bank.order(50)
        loop.advance(4 * SLOW)  # the newest waiter probes, and its quick mark frees the other slots
        assert bank.committed == 50 * rounds
        loop.advance(1)


def test_hung_service_does_not_hold_up_other_orders(loop: Loop) -> None:
    slots = Slots(LIMIT, loop)
    hung, bank = Service(loop, slots, lambda: math.inf), Service(loop, slots)
    hung.order(LIMIT)
    bank.order(1)  # the oldest waiter
    hung.order(2000)
    bank.order(1)  # the newest
    loop.advance(0)
    assert bank.committed == 0
    loop.advance(SLOW)
    assert bank.committed == 2

    loop.advance(2)
    before = hung.submitted
    loop.advance(SLOW)
    assert hung.submitted == before + 1  # by now the silence lets only single calls through
    bank.order(100)
    loop.advance(4 * SLOW)
    assert bank.committed == 102


@pytest.mark.parametrize("earlier", [0, 1])
def test_stalled_service_gets_only_probes(loop: Loop, earlier: int) -> None:
    slots = Slots(LIMIT, loop)
    Service(loop, slots).order(earlier)  # is no evidence that calls get through later
    loop.advance(0)
    stalled = Service(loop, slots, lambda: math.inf)
    stalled.order(1000)
    loop.advance(8 * SLOW)
    assert stalled.submitted == LIMIT + 8


def test_slow_pool_lowers_the_limit_until_it_recovers(loop: Loop) -> None:
    burst = Burst(loop, limit=8, count=40)

    def serve(calls: list[Slot], each: float) -> None:
        for call in calls:
            with burst.slots.submitting(call):
                pass
        for call in calls:
            loop.advance(each)
            burst.slots.connected(call, TIMEOUT)
            served.add(call)

    def holding() -> list[Slot]:
        return [call for call in burst.calls if call.done() and call not in served]

    served = set[Slot]()
    serve(holding(), 1)  # two calls fit into a quarter of the timeout
    for expected in 2, 4, 8, 8:
        assert len(holding()) == expected
        serve(holding(), 0)


def test_slots_alternate_between_the_oldest_and_the_newest(loop: Loop) -> None:
    burst, order = Burst(loop, limit=2, count=7), [0, 1]
    for _ in range(5):
        burst.slots.free(burst.calls[order[-1]])
        (admitted,) = set(burst.admitted()) - set(order)
        order.append(admitted)
    assert order == [0, 1, 2, 6, 3, 5, 4]


def test_stuck_submission_frees_its_slot_and_counts_again(loop: Loop) -> None:
    burst = Burst(loop, limit=1, count=3)
    with burst.slots.submitting(burst.calls[0]):
        loop.advance(SLOW)
        assert (burst.admitted(), loop.timers) == ([0, 2], {})
    burst.slots.free(burst.calls[2])
    assert burst.admitted() == [0, 2]
    burst.slots.free(burst.calls[0])
    assert burst.admitted() == [0, 1, 2]


def test_timer_that_races_with_the_response_frees_nothing(loop: Loop) -> None:
    burst = Burst(loop, limit=1, count=2)
    with burst.slots.submitting(burst.calls[0]):
        (late,) = loop.timers
    assert not loop.timers
    block(late())
    assert burst.admitted() == [0]


def test_call_that_stops_waiting_gets_no_slot(loop: Loop) -> None:
    burst = Burst(loop, limit=1, count=3)
    for n in 2, 0, 0:
        burst.slots.free(burst.calls[n])
    burst.arrive()
    assert burst.admitted() == [0, 1]


def test_child_process_has_all_slots(loop: Loop) -> None:
    burst = Burst(loop, limit=1, count=2)
    burst.slots.after_fork()
    burst.arrive()
    burst.slots.free(burst.calls[0])
    burst.arrive()
    assert burst.admitted() == [0, 2]
