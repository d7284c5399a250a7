"""Uses psycopg 2 as an application does. DATABASE_URL names the server. The last line printed is "ok"."""

import io
import os
import select

import psycopg2
import psycopg2.errors
import psycopg2.extras

conn = psycopg2.connect(os.environ["DATABASE_URL"])
other = psycopg2.connect(os.environ["DATABASE_URL"])
other.autocommit = True


def rows(connection, sql, *args):
    with connection.cursor() as cursor:
        cursor.execute(sql, args or None)
        return cursor.fetchall() if cursor.description else cursor.rowcount


with conn, conn.cursor() as cursor:
    cursor.execute("create table psycopg2_items (id int primary key, name text, data bytea)")
    cursor.execute("insert into psycopg2_items values (%s, %s, %s)", (-1, "it's \\ ; -- 🐘", b"\0\xff"))
    psycopg2.extras.execute_values(cursor, "insert into psycopg2_items (id) values %s", [(n,) for n in range(300)])
    psycopg2.extras.execute_batch(cursor, "update psycopg2_items set name = %s where id = %s", [("a", 1), ("b", 2)])
    cursor.copy_from(io.StringIO("1000\tcopied\t\\N\n"), "psycopg2_items")
assert rows(other, "select name from psycopg2_items where id=%s", -1) == [("it's \\ ; -- 🐘",)]

with conn, conn.cursor() as cursor:
    copied = io.StringIO()
    cursor.copy_expert("copy (select name from psycopg2_items where id = 1000) to stdout", copied)
    assert copied.getvalue() == "copied\n"

with conn, conn.cursor("named") as cursor:
    cursor.itersize = 50
    cursor.execute("select id from psycopg2_items order by id")
    assert [n for (n,) in cursor] == [-1, *range(300), 1000]

try:
    with conn:
        assert rows(conn, "delete from psycopg2_items where id > 0") == 300
        rows(conn, "insert into psycopg2_items values (0)")
    raise AssertionError("a duplicate key was accepted")
except psycopg2.errors.UniqueViolation:
    assert rows(other, "select count(*) from psycopg2_items") == [(302,)]

with conn:
    large = conn.lobject(mode="wb")  # libpq sends FunctionCall messages for it
    large.write(b"large")
    assert conn.lobject(large.oid, "rb").read() == b"large"
    large.unlink()

conn.set_session(isolation_level="serializable", readonly=True)
with conn:
    assert rows(conn, "show transaction_isolation") == [("serializable",)]
conn.reset()

rows(other, "listen psycopg2_channel")
with conn:
    rows(conn, "notify psycopg2_channel, 'payload'")
while not other.notifies:
    select.select([other], [], [])
    other.poll()
assert other.notifies[0].payload == "payload"

rows(other, "drop table psycopg2_items")
print("ok")
