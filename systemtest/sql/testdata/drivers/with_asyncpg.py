"""Uses asyncpg and its pool as an application does. DATABASE_URL names the server. The last line printed is "ok"."""

import asyncio
import os

import asyncpg


async def main():
    pool = await asyncpg.create_pool(os.environ["DATABASE_URL"], min_size=2, max_size=6)
    await pool.execute("""
        create type asyncpg_mood as enum ('glad', 'sad');
        create table asyncpg_items (id int primary key, stock int default 0, moods asyncpg_mood[])""")
    await pool.executemany("insert into asyncpg_items (id) values ($1)", [(n,) for n in range(50)])

    # At every release the pool sends pg_advisory_unlock_all(), CLOSE ALL, UNLISTEN * and RESET ALL.
    restock = "update asyncpg_items set stock = stock + 1 where id = $1"
    await asyncio.gather(*(pool.execute(restock, n % 5) for n in range(100)))
    assert await pool.fetchval("select sum(stock) from asyncpg_items") == 100

    # The library looks an unknown type up between the Parse and the Bind of the statement.
    moods = await pool.fetchval("update asyncpg_items set moods = $1 where id = 0 returning moods", ["sad", "glad"])
    assert moods == ["sad", "glad"]

    async with pool.acquire() as conn:
        await conn.execute("set work_mem = '7MB'; select pg_advisory_lock(4711)")
        assert not await pool.fetchval("select pg_try_advisory_lock(4711)")
    assert await pool.fetchval("select pg_try_advisory_lock(4711)")
    assert await pool.fetchval("show work_mem") == "4MB"

    async with pool.acquire() as conn:
        async with conn.transaction(isolation="repeatable_read"):
            try:
                async with conn.transaction():
                    await conn.execute("insert into asyncpg_items values ($1)", 1)
                raise AssertionError("a duplicate key was accepted")
            except asyncpg.UniqueViolationError:
                pass
            await conn.copy_records_to_table("asyncpg_items", records=[(50,), (51,)], columns=["id"])
            cursor = conn.cursor("select id from asyncpg_items order by id", prefetch=7)
            assert [row["id"] async for row in cursor] == list(range(52))

        # The library prepares a cached statement again when the server says that its columns have changed.
        everything = "select * from asyncpg_items where id = $1"
        assert len(await conn.fetchrow(everything, 1)) == 3
        await pool.execute("alter table asyncpg_items add note text")
        assert len(await conn.fetchrow(everything, 1)) == 4

        try:
            await conn.execute("select pg_sleep($1)", 600, timeout=0.5)
            raise AssertionError("the sleep was not cancelled")
        except asyncio.TimeoutError:
            assert await conn.fetchval("select 1") == 1

        payloads = asyncio.Queue()
        await conn.add_listener("asyncpg_channel", lambda *args: payloads.put_nowait(args[-1]))
        await pool.execute("notify asyncpg_channel, 'payload'")
        assert await payloads.get() == "payload"

    await pool.execute("drop table asyncpg_items; drop type asyncpg_mood")
    await pool.close()
    print("ok")


asyncio.run(main())
