"""Uses psycopg 3 as an application does. DATABASE_URL names the server. The last line printed is "ok"."""

import os
import threading

import psycopg

conn = psycopg.connect(os.environ["DATABASE_URL"])
other = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)
other.execute("create table psycopg3_items (id bigint primary key, name text)")

# The library sends each integer in the smallest binary type that holds it, and prepares a text after five uses.
ids = [1, 2, 3, 4, 5, 6, 7, 70_000, 7_000_000_000]
for n in ids:
    conn.execute("insert into psycopg3_items values (%s, %s)", (n, f"item {n}"))
    conn.commit()
for n in ids * 2:
    assert other.execute("select name from psycopg3_items where id = %s", (n,), binary=True).fetchone() == (f"item {n}",)

# After a rollback it sends DEALLOCATE ALL, which must leave the other connection's statements alone.
conn.execute("delete from psycopg3_items")
conn.rollback()
assert other.execute("select name from psycopg3_items where id = %s", (1,)).fetchone() == ("item 1",)

with conn.transaction():
    conn.cursor().executemany("insert into psycopg3_items values (%s)", [(n,) for n in range(100, 120)])
    try:
        with conn.transaction():
            conn.execute("insert into psycopg3_items values (%s)", (1,))
        raise AssertionError("a duplicate key was accepted")
    except psycopg.errors.UniqueViolation:
        pass
    with conn.cursor().copy("copy psycopg3_items from stdin (format binary)") as copy:
        copy.set_types(["int8", "text"])
        copy.write_row((200, "copied"))

with conn.transaction(), conn.cursor("named") as cursor:
    cursor.itersize = 7
    assert sum(1 for _ in cursor.execute("select id from psycopg3_items where id > %s", (0,))) == 30

with other.pipeline():
    other.execute("update psycopg3_items set name = %s where id = %s", ("piped", 1))
    assert other.execute("select name from psycopg3_items where id = %s", (1,)).fetchone() == ("piped",)
    other.execute("delete from psycopg3_items where id = %s", (2,))
with other.cursor().copy("copy (select name from psycopg3_items where id < 3) to stdout") as copy:
    assert list(copy.rows()) == [("piped",)]


def cancel_the_sleep():
    asleep = "select from pg_stat_activity where wait_event = 'PgSleep' and query like 'select %as psycopg3'"
    while other.execute(asleep).rowcount == 0:
        pass
    conn.cancel()


canceller = threading.Thread(target=cancel_the_sleep)
canceller.start()
try:
    conn.execute("select pg_sleep(600) as psycopg3")
    raise AssertionError("the sleep was not cancelled")
except psycopg.errors.QueryCanceled:
    conn.rollback()
canceller.join()

other.execute("drop table psycopg3_items")
print("ok")
