"""Transaction ids."""

import hashlib
import os
import re
import time

ID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}")


def new_id() -> str:
    """Return a new transaction id, a UUIDv7. Store it before `submit` to make a retry after a crash safe."""
    return id_at(time.time())


def time_of(id: str) -> float:
    """Return the Unix time of a valid id."""
    return int(id[:8] + id[9:13], 16) / 1000


def id_at(seconds: float, like: str | None = None, key: str | None = None) -> str:
    """Return an id with the given Unix time, and the home shard of an idempotency key or of the id `like`."""
    ms, random = f"{int(seconds * 1000):012x}", os.urandom(10).hex()
    shard = like[15:18] if like else random[:3]
    if key:
        shard = hashlib.sha256(key.encode()).hexdigest()[:3]
    return f"{ms[:8]}-{ms[8:]}-7{shard}-{'89ab'[int(random[3], 16) % 4]}{random[4:7]}-{random[7:19]}"
