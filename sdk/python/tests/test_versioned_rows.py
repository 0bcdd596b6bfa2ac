"""SQLAlchemy's optimistic locking must notice every phase of a declared change that writes its row."""

from contextlib import suppress
from itertools import combinations

import pytest
from local_commits import LONG
from sqlalchemy import create_engine, text
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column
from sqlalchemy.orm.exc import StaleDataError
from support import eventually, query, temporary_database

from assent_tx import Operation
from assent_tx.sqlalchemy import commit

OPENING, AMOUNT, BONUS = 100, 30, 1
MOMENTS = "before", "reserved", "after"


class Base(DeclarativeBase):
    pass


class Wallet(Base):
    __tablename__ = "wallet"
    id: Mapped[int] = mapped_column(primary_key=True)
    cents: Mapped[int]
    lock_version: Mapped[int] = mapped_column()
    __mapper_args__ = {"version_id_col": lock_version}  # noqa: RUF012


class Abandoned(Exception):
    pass


@pytest.fixture(scope="module")
def wallets(assent_coordinator, tmp_path_factory):
    operations = tmp_path_factory.mktemp("wallets") / "wallets.yaml"
    operations.write_text(
        "operations:\n"
        "  take: {take: wallet.cents, by: id, version: lock_version}\n"
        "  give: {give: wallet.cents, by: id, version: lock_version}\n"
    )
    with temporary_database() as url:
        engine = create_engine(url)
        Base.metadata.create_all(engine)
        assent_coordinator.start_agent("wallets", url, "--operations", str(operations))
        yield url, engine
        engine.dispose()


@pytest.mark.parametrize(("load_at", "save_at"), list(combinations(MOMENTS, 2)))
@pytest.mark.parametrize("confirmed", [True, False])
@pytest.mark.parametrize("op", ["take", "give"])
def test_stale_save_fails(client, engine, wallets, op, confirmed, load_at, save_at):
    url, wallets_engine = wallets
    with Session(wallets_engine, expire_on_commit=False) as orm, Session(engine) as local:
        wallet = Wallet(cents=OPENING)
        orm.add(wallet)
        orm.commit()
        id, saved = wallet.id, 0

        def stored():
            return query(url, "SELECT cents FROM wallet WHERE id = %s", id)[0]

        def reach(moment):
            nonlocal saved
            if moment == load_at:
                orm.refresh(wallet)
            if moment != save_at:
                return
            stale = wallet.cents != stored()
            wallet.cents += BONUS
            with pytest.raises(StaleDataError) if stale else suppress(StaleDataError):
                orm.commit()
                saved = BONUS

        def while_reserved(_):
            reach("reserved")
            if not confirmed:
                raise Abandoned

        reach("before")
        local.execute(text("SELECT pg_current_xact_id()"))  # stands for the order's own writes
        change = Operation("wallets", {"op": op, "id": id, "amount": AMOUNT})
        with suppress(Abandoned):
            commit(client, local, "shop-db", [change], before_commit=while_reserved, **LONG)
        eventually(lambda: query(url, "SELECT count(*) FROM assent_outcome WHERE state = 'prepared'") == [0])
        reach("after")

    assert stored() == OPENING + saved + confirmed * (AMOUNT if op == "give" else -AMOUNT)
