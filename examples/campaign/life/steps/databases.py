"""A database fails over or is restored, or one end of the shared table crashes."""

from ..business.outbox import Outbox
from ..business.tables import APPLY, SHARE, Tables
from ..expect import eventually, require
from ..world import Life


def fail_over(life: Life) -> None:
    tables = life.feature(Tables)
    old, new = tables.primary, tables.standby
    new.become_standby_of(old)
    # Only a synchronous standby is certain to have everything that was shared before a crash.
    old.sql("ALTER SYSTEM SET synchronous_standby_names = 'walreceiver'")
    old.sql("SELECT pg_reload_conf()")
    synchronous = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"
    eventually(lambda: require(old.sql(synchronous), "the standby does not connect"))
    tables.work()
    old.stop(crash=life.random.random() < 0.5)
    new.promote()
    tables.primary, tables.standby = new, old


def restore_database(life: Life) -> None:
    """The backup has one request that may be pending, and lacks others that have executed."""
    outbox = life.feature(Outbox)
    outbox.meanwhile()
    backup = outbox.server.back_up()
    outbox.work()
    outbox.server.restore(backup)
    outbox.repeat_requests()


def sharing_outage(life: Life) -> None:
    tables = life.feature(Tables)
    assert tables.trade
    ends = [(tables.trade.supplier, SHARE, "share"), (tables.trade.customer, APPLY, "apply")]
    company, unit, command = life.random.choice(ends)
    tables.work()
    company.services[unit].kill()
    tables.work()
    company.await_warning(command)
    eventually(company.require_alert, command)
    company.start_services()
