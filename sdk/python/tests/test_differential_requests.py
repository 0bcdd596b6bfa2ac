"""A request behaves with `AtomicRequests` as with `ATOMIC_REQUESTS` alone, on Django's pool and with `fail_fast`."""

import sys
from contextlib import suppress
from types import SimpleNamespace

import pytest
from django import test
from django.db import DatabaseError, IntegrityError, connections, transaction
from django.http import Http404, HttpResponse
from django.template.response import SimpleTemplateResponse
from django.urls import path
from local_commits import LONG, NOTHING, django_execute, django_insert, pay
from support import query

from assent_tx import Aborted, Client

DB = "pooled"


def sql(statement):
    return django_execute(statement, using=DB)


class Page(SimpleTemplateResponse):
    rendered_content = property(lambda self: str(self.template_name()))


class Conflicts:
    """Stands for the application's middleware."""

    def __init__(self, get_response):
        self._get_response = get_response

    def __call__(self, request):
        return self._get_response(request)

    def process_exception(self, request, error):
        if isinstance(error, IntegrityError):
            return HttpResponse(f"in a transaction: {connections[DB].in_atomic_block}", status=409)
        return None


class Site:
    def __init__(self, stored, monkeypatch, client):
        from assent_tx import django

        class LocalCommits(django.AtomicRequests):
            service, using = "shop-db", DB

            def handle_error(self, request, error):
                assert isinstance(error, Aborted)
                return HttpResponse("not placed", status=402)

        LocalCommits.client = client
        self.middleware, self._stored, self._submission = LocalCommits, stored, django.current_submission
        urls = [path("", lambda _: self._view(self) or HttpResponse("ok"))]
        site = SimpleNamespace(urlpatterns=urls, Conflicts=Conflicts, LocalCommits=LocalCommits)
        monkeypatch.setitem(sys.modules, "the_site", site)

    def order(self):
        django_insert("order", DB)
        transaction.on_commit(lambda: self.hooks.append("mail"), DB)
        if self._payment:
            self.pay()

    def pay(self):
        self._submission(DB).set_options(**LONG)
        self._submission(DB).add(pay(self._payment))

    def get(self, view, *, with_assent=True, payment=None):
        self._view, self._payment, self.hooks = view, payment, []
        middleware = ["the_site.Conflicts"] + ["the_site.LocalCommits"] * with_assent
        with test.override_settings(ROOT_URLCONF="the_site", MIDDLEWARE=middleware, ALLOWED_HOSTS=["*"]):
            response = test.Client(raise_request_exception=False).get("/")
        notes, payments = self._stored()
        assert bool(payments) == bool(payment and notes)
        sql("RESET ALL; DELETE FROM note")
        connections[DB].close()  # as at the end of a real request
        body = "" if response.status_code in (404, 500) else response.content.decode()
        return {"status": response.status_code, "body": body, "notes": notes, "hooks": self.hooks}


@pytest.fixture
def site(django_database, endpoints, stored, monkeypatch):
    monkeypatch.setitem(connections[DB].settings_dict, "ATOMIC_REQUESTS", True)
    connections[DB].close()
    connections[DB].pool.open(wait=True, timeout=180)  # the next query after a release gets the other connection
    with Client(endpoints, fail_fast=True) as client:
        yield Site(stored, monkeypatch, client)
    connections[DB].close_pool()


def control(site):
    site.order()


def not_found(site):
    site.order()
    raise Http404


def rolls_back(site):
    site.order()
    transaction.set_rollback(True, DB)


def unique_violation(site):
    site.order()
    site.order()


def deferred_violation(site):
    site.order()
    sql("CREATE TEMPORARY TABLE seat (n int UNIQUE INITIALLY DEFERRED); INSERT INTO seat VALUES (1), (1)")


def sets_isolation(site):
    sql("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
    site.order()


def template_follows_the_hooks(site):
    site.order()
    return Page(lambda: site.hooks)


def template_query_fails(site):
    site.order()
    return Page(lambda: sql("SELECT 1 / 0"))


def template_ignores_a_failed_query(site):
    def render():
        with suppress(DatabaseError):
            sql("SELECT 1 / 0")

    site.order()
    return Page(render)


def template_keeps_the_tenant(site):
    sql("SET search_path = public, tenant")
    site.order()
    return Page(lambda: sql("SHOW search_path"))


VIEWS = {
    control: {},
    not_found: {},
    rolls_back: {},
    unique_violation: {},
    deferred_violation: {"status": 500, "body": ""},  # the commit follows process_exception
    sets_isolation: {"status": 500, "body": "", "notes": [], "hooks": []},  # the view runs in a savepoint
    template_follows_the_hooks: {},
    template_query_fails: {},
    template_ignores_a_failed_query: {},
    template_keeps_the_tenant: {},
}


@pytest.mark.parametrize("view", VIEWS)
def test_request(view, site):
    expected = site.get(view, with_assent=False)
    for payment in None, "paid":
        seen = site.get(view, payment=payment)
        assert {name: value for name, value in seen.items() if value != expected[name]} == VIEWS[view]


def test_an_abort_renders_no_template(site):
    def view(site):
        site.order()
        return Page(lambda: site.hooks.append("rendered"))

    assert site.get(view, payment="refused") == {"status": 402, "body": "not placed", "notes": [], "hooks": []}


def test_a_template_cannot_add_operations(site, stored):
    def view(site):
        return Page(lambda: (site.pay(), django_insert("order", DB)))

    assert (site.get(view, payment="paid")["status"], stored()) == (500, NOTHING)


def test_a_view_that_renders_its_template_keeps_it_in_the_transaction(site):
    def view(site):
        return Page(lambda: (site.pay(), django_insert("order", DB))).render()

    assert site.get(view, payment="paid")["notes"] == ["order"]


@pytest.mark.parametrize("way", ["atomic", "reserve_first"])
def test_a_block_keeps_the_tenant_that_earlier_code_has_selected(way, site, stored):
    from assent_tx.django import atomic, reserve_first

    client = site.middleware.client
    sql("SET app.tenant = 'order'")
    arguments = {"atomic": (atomic, client, "shop-db"), "reserve_first": (reserve_first, client, "shop-db", [pay()])}
    open_block, *rest = arguments[way]
    with open_block(*rest, using=DB, **LONG) as opened:
        sql("INSERT INTO note VALUES (current_setting('app.tenant'))")
        if way == "atomic":
            opened.add(pay())
    assert (sql("SHOW app.tenant"), stored()) == (["order"], (["order"], ["paid"]))
    connections[DB].close()


@pytest.mark.parametrize("way", ["plain", "reserve_first"])
def test_a_task_keeps_the_tenant_that_a_function_selects_in_its_block(way, site, database, stored):
    from assent_tx.django import reserve_first

    client, seen = site.middleware.client, []
    query(database, "CREATE FUNCTION set_tenant(t text) RETURNS text RETURN set_config('app.tenant', t, false)")
    try:
        for tenant in "north", "south":
            connections[DB].close()
            with (
                transaction.atomic(DB)
                if way == "plain"
                else reserve_first(client, "shop-db", [pay()], using=DB, **LONG)
            ):
                sql(f"INSERT INTO note VALUES (set_tenant('{tenant}'))")
            seen += sql("SELECT current_setting('app.tenant', true)")
    finally:
        connections[DB].close()
        query(database, "DROP FUNCTION set_tenant")
    assert seen == stored()[0] == ["north", "south"]
