"""Compares the SDK with hand-written HTTP calls that send the same requests and run the same SQL.

A transaction updates one row in an own branch, and defers an update at an agent. Both variants use SQLAlchemy and
httpx2, and wait for the participants. The hand-written one has no retries, failover or heartbeats.
"""

import argparse
import gc
import itertools
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx2
from sqlalchemy import create_engine, text
from support import query, temporary_database

from assent_tx import Client, new_id
from assent_tx.sqlalchemy import SQLAlchemy
from assent_tx.testing import Coordinator

CLIENTS = 16
DEBIT = text("UPDATE account SET balance = balance - 1 WHERE id = :id")
BEGIN_OWN = text(
    "SELECT assent_v1.begin_own(:service, :cluster, :identity, :token, :transaction, :branch, :shards, :timeout_ms)"
)
OPERATIONS = """
operations:
  credit:
    params: {account: integer}
    locks: ["account/{account}"]
    statements:
      - {sql: "UPDATE account SET balance = balance + 1 WHERE id = $1", args: [account], expect: {rows: 1}}
"""


def with_sdk(url, engine):
    client = Client([url], own=SQLAlchemy(engine, service="shop"))

    @client.transactional(locks=lambda n: [f"account/{n}"], lock_at_begin=True)
    def transfer(tx, n):
        tx.db.execute(DEBIT, {"id": n})
        tx.defer("bank", {"op": "credit", "account": n})

    return transfer


def hand_written(url, engine):
    http = httpx2.Client(base_url=url, timeout=60, trust_env=False)

    def post(path, body):
        return http.post(f"/v1/transactions{path}", json=body).raise_for_status().json()

    def transfer(n):
        id = new_id()
        own = {"service": "shop", "when": "own", "locks": [{"key": f"account/{n}"}]}
        (ticket,) = post(":begin", {"id": id, "operations": [own]})["tickets"]
        with engine.connect() as db:
            script = db.scalar(BEGIN_OWN, ticket)
            db.execute(DEBIT, {"id": n})
            credit = {"service": "bank", "payload": {"op": "credit", "account": n}}
            post(f"/{id}/operations", {"step": 2, "operations": [credit]})
            db.exec_driver_sql(script)
        assert post(f"/{id}/commit", {"wait": "completed"})["state"] == "committed"

    return transfer


def drive(transfer, more):
    """Run transfers in all clients while more() holds, and return their number."""

    def client(n):
        count = 0
        while more():
            transfer(n)
            count += 1
        return count

    with ThreadPoolExecutor(CLIENTS) as pool:
        return sum(pool.map(client, range(CLIENTS)))


def times(count):
    started = itertools.count()
    return lambda: next(started) < count


def compare(variants, seconds, rounds):
    total = sum(drive(transfer, times(4 * CLIENTS)) for transfer in variants.values())
    rates = {name: [] for name in variants}
    for i in range(rounds):
        for name in sorted(variants, reverse=i % 2 == 1):
            began, cpu = time.monotonic(), time.process_time()
            count = drive(variants[name], lambda end=began + seconds: time.monotonic() < end)
            total += count
            rates[name].append(count / (time.monotonic() - began))
            cpu_ms = 1000 * (time.process_time() - cpu) / count
            print(f"round {i + 1}: {name:12} {rates[name][-1]:7.1f} transactions/s, {cpu_ms:.2f} ms of CPU time each")
    ratio = statistics.median(a / b for a, b in zip(rates["sdk"], rates["hand-written"], strict=True))
    print(f"ratio at {CLIENTS} clients: {ratio:.2f} (median of {rounds} rounds; target 0.8)")
    return total


def measure_heap(transfer, count):
    total = 0
    for label, n in ("a warm-up", min(count, 2000)), (f"{count} transactions", count):
        total += drive(transfer, times(n))
        gc.collect()
        print(f"heap after {label}: {sys.getallocatedblocks()} blocks, {len(gc.get_objects())} containers")
    return total


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=5, help="length of a round")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--memory", type=int, metavar="N", help="measure the heap over N transactions instead")
    options = parser.parse_args()
    with (
        temporary_database() as shop,
        temporary_database() as bank,
        tempfile.TemporaryDirectory() as directory,
        Coordinator() as coordinator,
    ):
        for url in shop, bank:
            query(url, "CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL)")
            query(url, "INSERT INTO account SELECT generate_series(0, %s::int), 0", CLIENTS)
        operations = Path(directory, "operations.yaml")
        operations.write_text(OPERATIONS)
        coordinator.start_agent("shop", shop)
        coordinator.start_agent("bank", bank, "--operations", str(operations))
        engine = create_engine(shop, pool_size=CLIENTS)
        variants = {"sdk": with_sdk(coordinator.url, engine), "hand-written": hand_written(coordinator.url, engine)}
        if options.memory:
            total = measure_heap(variants["sdk"], options.memory)
        else:
            total = compare(variants, options.seconds, options.rounds)
        engine.dispose()
        sums = [query(url, "SELECT sum(balance) FROM account")[0] for url in (shop, bank)]
        assert sums == [-total, total], f"{total} transactions left the balances {sums}"


main()
