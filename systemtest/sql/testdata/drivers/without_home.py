"""Connects while the home shard is down. The argument is the id of a pet on another shard."""
import asyncio
import os
import sys

import asyncpg
import psycopg
import psycopg2
import psycopg2.extras

url, pet = os.environ["DATABASE_URL"], int(sys.argv[1])

conn = psycopg2.connect(url)
psycopg2.extras.register_hstore(conn)
with conn, conn.cursor() as cursor:
    cursor.execute("select tone, tags from pets where id = %s", (pet,))
    assert cursor.fetchone() == ("low", {"a": "1"})

with psycopg.connect(url) as conn:
    assert conn.execute("select tone, n from pets where id = %s", (pet,), prepare=True).fetchone() == ("low", 3)


async def use_a_pool():
    async with asyncpg.create_pool(url, min_size=1, max_size=1) as pool:
        for _ in range(2):  # the pool resets the connection in between
            assert await pool.fetchval("select name from users where id = $1", pet) == "Ann"


asyncio.run(use_a_pool())
print("ok")
