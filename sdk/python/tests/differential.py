"""Runs a program in a plain transaction and in each way of taking part, and compares what it leaves behind.

Every program stores the note "order". Each way pays for that order, and can abort after the program has succeeded.
A program lists its accepted differences exactly, so one that disappears fails the test too.
"""

import asyncio
import logging
import os
import threading
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from unittest.mock import patch

import psycopg
import uvicorn
from local_commits import LONG, pay
from support import eventually, free_ports

from assent_tx import Aborted, Client, Operation, Participant, Refusal
from assent_tx._service import Service

WHOLE = os.environ.get("ASSENT_TEST_MATRIX") == "whole"

LOCAL = ("local commit", "reserve first")
BRANCHES = ("own branch", "join")
HANDLERS = ("operation", "action", "undo")
WAYS = LOCAL + BRANCHES + HANDLERS
UNDECIDED = ("join", "operation")  # they never learn the outcome
ADDING = ("local commit", *BRANCHES)  # their programs can add operations

STATE = """SELECT current_setting('search_path'), coalesce(current_setting('app.tenant', true), ''),
    current_setting('transaction_isolation'), current_setting('lock_timeout'), current_setting('statement_timeout'),
    (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())"""
CLEAN = ('"$user", public', "", "read committed", "0", "0", 0)
_SCHEMA = """CREATE SCHEMA tenant;
    CREATE TABLE tenant.note (LIKE note INCLUDING ALL);
    CREATE TABLE tenant.payment (text text);
    CREATE TABLE tenant.seat (number int UNIQUE INITIALLY DEFERRED)"""
_DATA = """SELECT text FROM public.note UNION ALL SELECT 'tenant ' || text FROM tenant.note
    UNION ALL SELECT 'paid ' || text FROM tenant.payment"""


class Abort(Exception):
    """Ends a transaction whose program has succeeded."""


@dataclass
class Differs:
    """The observations in which some ways differ from a plain transaction, after a commit and after an abort."""

    ways: tuple
    commit: dict = field(default_factory=dict)
    abort: dict = field(default_factory=dict)


def refused(ways, *, events=None):
    """The ways fail with UsageError, and store nothing."""
    commit = {"error": "UsageError", "data": []} | ({} if events is None else {"events": events})
    return Differs(ways, commit, {"error": "UsageError"})


@dataclass
class Program:
    function: object
    differences: tuple
    ways: tuple

    def accepted(self, way, aborts):
        matching = [each.abort if aborts else each.commit for each in self.differences if way in each.ways]
        return {name: value for each in matching for name, value in each.items()}


class Programs(dict):
    def __call__(self, *differences, ways=WAYS):
        def declare(function):
            self[function.__name__] = Program(function, differences, ways)

        return declare


class Run:
    """What a program gets. Its way calls it with the ORM's handle, and with a function that adds an operation."""

    def __init__(self, table, function, aborts):
        self._table, self._function, self.aborts = table, function, aborts
        self.events, self.afterwards = [], []
        self.db = self._add = None

    def __call__(self, db, add=None):
        self.db, self._add = db, add
        self._function(self)

    def sql(self, statement):
        return self._table.execute(self.db, statement)

    def write(self, note):
        self.sql(f"INSERT INTO note VALUES ('{note}')")

    def pay(self, note, when=None):
        if self._add:
            self._add(replace(pay(note), when=when))
        else:
            self.sql(f"INSERT INTO tenant.payment VALUES ('{note}')")

    def note(self, event):
        """Record an event, and whether other sessions can see the order by then."""
        is_visible = self._table.admin.execute("SELECT FROM note WHERE text = 'order'").rowcount
        self.events.append(f"{event}, order visible" if is_visible else event)

    def last_operation(self):
        return pay("refused" if self.aborts else "paid")


class _Log(logging.Handler):
    def __init__(self):
        super().__init__(logging.WARNING)
        self.codes = []

    def emit(self, record):
        message = record.getMessage()
        if "hook failed" in message or "has committed, although" in message:
            self.codes.append(record.exc_info[0].__name__)
        elif (code := message.partition(":")[0]).isupper():
            self.codes.append(code)


class Table(ExitStack):
    """A subclass has a method for each way but the handlers, and `execute` and `state`."""

    def __init__(self, database, till, endpoints):
        super().__init__()
        self.endpoints = endpoints
        self.admin = self.enter_context(psycopg.connect(database, autocommit=True))
        self._till = self.enter_context(psycopg.connect(till, autocommit=True))
        self.admin.execute(_SCHEMA)
        self.callback(self.admin.execute, "DROP SCHEMA tenant CASCADE")
        self.caller = self.enter_context(Client(endpoints))
        self._log = _Log()
        logging.getLogger("assent_tx").addHandler(self._log)
        self.callback(logging.getLogger("assent_tx").removeHandler, self._log)

    def check(self, program):
        found, accepted = {}, {}
        for aborts in False, True:
            plain = self.observe(program, "plain", aborts)
            for way in program.ways:
                seen = self.observe(program, way, aborts)
                found[way, aborts] = {name: value for name, value in seen.items() if value != plain[name]}
                accepted[way, aborts] = program.accepted(way, aborts)
            if plain["error"] and not plain["data"]:  # it fails before it could be aborted
                break
        wrong = [
            f"{cell}: {found[cell]}, accepted: {accepted[cell]}" for cell in found if found[cell] != accepted[cell]
        ]
        assert not wrong, "\n".join(wrong)

    def observe(self, program, way, aborts):
        self.admin.execute("DELETE FROM note; DELETE FROM tenant.note; DELETE FROM tenant.payment")
        self._till.execute("DELETE FROM note")
        self._log.codes = []
        run, error = Run(self, program.function, aborts), None
        try:
            self._handle(way, run) if way in HANDLERS else getattr(self, way.replace(" ", "_"))(run)
        except Abort, Aborted:
            error = "aborted"
        except Exception as other:
            error = type(other).__name__.replace("DBAPIError", "DatabaseError")  # SQLAlchemy 2.0 with asyncpg
        for function in run.afterwards:
            function()
        self.admin.execute("DO $$ BEGIN LOCK note, tenant.note; END $$")  # waits for prepared branches
        self._till.execute("DO $$ BEGIN LOCK note; END $$")
        data = [text for (text,) in self.admin.execute(_DATA)]
        payments = [text for (text,) in self._till.execute("SELECT text FROM note")]
        if way not in ("plain", "undo"):
            assert ("paid" in payments) == any(text.endswith("order") for text in data), (way, data, payments, error)
        data += [f"paid {text}" for text in payments if text != "paid"]
        return {
            "data": sorted(data),
            "events": run.events,
            "error": error,
            "log": self._log.codes,
            "state": self.state(),
        }

    def serve(self, name, adapter):
        """Start the participant whose handlers run the programs."""
        self._service, (port,) = name, free_ports(1)
        participant = Participant(name, adapter, url=f"http://127.0.0.1:{port}", endpoints=self.endpoints)

        def run_once(db, way):
            run = self._runs.pop(way, None)
            if not run and way != "undo":
                raise Refusal("the first attempt has failed")
            if run:
                run(db)
            if run and run.aborts and way != "operation":
                raise Refusal("aborted") if way == "action" else Abort

        def handle(db, way):
            return db.run_sync(run_once, way) if adapter.is_async else run_once(db, way)

        participant.operation(name="run")(lambda db, payload: handle(db, "operation"))
        participant.action(name="do")(lambda db, payload: handle(db, "action")).undo(lambda db, payload, result: None)
        participant.action(name="undone")(lambda db, payload: None).undo(lambda db, payload, result: handle(db, "undo"))
        self.enter_context(serving(participant, port, adapter.is_async))

    def _handle(self, way, run):
        """Run the program in a handler, and raise the error that the participant has seen."""
        name, last = ("undone", pay("refused")) if way == "undo" else ("do", run.last_operation())
        first = Operation(self._service, {}, action=None if way == "operation" else name, name="first")
        errors, refuse = [], Service._refuse
        self._runs = {way: run}
        with patch.object(Service, "_refuse", lambda *arguments: errors.append(arguments[-1]) or refuse(*arguments)):
            try:
                self.caller.submit(
                    [first, Operation("till", last.payload, after=["first"])], wait="completed", timeout=600
                )
            except Aborted as abort:
                id = abort.id
                eventually(lambda: self.caller.get(id).state == "aborted")
                if errors and not isinstance(errors[0], Refusal):
                    raise errors[0] from None
                if way != "undo":
                    raise


@contextmanager
def serving(participant, port, is_async):
    with ExitStack() as cleanup:
        if is_async:
            server = uvicorn.Server(uvicorn.Config(participant.asgi(), port=port, log_config=None, lifespan="on"))
            thread = threading.Thread(target=lambda: asyncio.run(server.serve()))
            thread.start()
            cleanup.callback(thread.join)
            cleanup.callback(setattr, server, "should_exit", True)
            eventually(lambda: server.started or not thread.is_alive())
        else:
            participant.start(listen=f"127.0.0.1:{port}")
            cleanup.callback(participant.stop)
        participant.wait_registered(120)
        yield


def in_own_branch(client, run):
    client.run(lambda tx: (run(tx.db, tx.do), tx.do(run.last_operation())), **LONG)


def in_join(caller, client, run):
    def call(tx):
        client.join_tx(tx.headers(), lambda joined: run(joined.db, joined.do))
        tx.do(run.last_operation())

    caller.run(call, **LONG)


def common_programs():
    """Return the programs that need only SQL."""
    program = Programs()

    @program()
    def control(run):
        run.write("order")

    @program()
    def local_tenant(run):
        run.sql("SET LOCAL search_path = tenant, public")
        run.write("order")

    # The mark finds Assent's tables through the search path.
    @program(Differs(LOCAL, {"error": "DatabaseError", "data": []}))
    def only_the_tenants_schema(run):
        run.sql("SET LOCAL search_path = tenant")
        run.write("order")

    # For the session's settings, PREPARE TRANSACTION counts as a commit.
    @program(Differs(BRANCHES, abort={"state": (CLEAN[0], "a", *CLEAN[2:])}), ways=LOCAL + BRANCHES)
    def session_setting(run):
        run.sql("SET app.tenant = 'a'")
        run.write("order")

    @program(Differs(BRANCHES + HANDLERS, {"data": ["limited", "order"]}))
    def lock_timeout(run):
        run.write("order")
        run.write("unlimited" if run.sql("SHOW lock_timeout")[0][0] == "0" else "limited")

    @program()
    def isolation_level(run):
        run.write("order")
        run.write(run.sql("SHOW transaction_isolation")[0][0])

    @program()
    def unique_violation(run):
        run.write("order")
        run.write("order")

    @program()
    def deferred_violation(run):
        run.write("order")
        run.sql("INSERT INTO tenant.seat VALUES (1), (1)")

    @program(ways=LOCAL + BRANCHES + HANDLERS[:1])  # the coordinator repeats an action only after a long pause
    def serialization_failure(run):
        run.write("order")
        run.sql("DO $$ BEGIN RAISE serialization_failure; END $$")

    @program(refused(BRANCHES), ways=ADDING)
    def payment_in_a_failed_sql_savepoint(run):
        run.write("order")
        run.sql("SAVEPOINT extra")
        run.pay("extra")
        run.sql("ROLLBACK TO SAVEPOINT extra")

    @program(refused(BRANCHES), ways=BRANCHES)
    def immediate_payment_in_a_savepoint_that_the_sdk_cannot_recognize(run):
        run.write("order")
        run.sql('/* hidden */ SAVEPOINT "one more"')
        run.pay("extra", "now")
        run.sql('/* hidden */ ROLLBACK TO "one more"')

    return program


def savepoint_programs(program, savepoint):
    """Add the programs that use the ORM's inner transaction, which `savepoint` opens."""

    @program(refused(BRANCHES), ways=ADDING)
    def payment_in_a_failed_savepoint(run):
        run.write("order")
        with suppress(KeyError), savepoint(run):
            with savepoint(run):
                run.pay("extra")
            raise KeyError

    @program(refused(BRANCHES), ways=BRANCHES)
    def immediate_payment_in_a_failed_savepoint(run):
        run.write("order")
        with suppress(KeyError), savepoint(run):
            run.pay("extra", "now")
            raise KeyError

    @program(ways=ADDING)
    def payments_around_a_failed_savepoint(run):
        with savepoint(run):
            run.pay("before")
        with suppress(KeyError), savepoint(run):
            run.write("undone")
            raise KeyError
        run.pay("after")
        run.write("order")
