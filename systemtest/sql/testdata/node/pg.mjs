// Uses node-postgres as an application does. DATABASE_URL names the server. The last line printed is "ok".
import assert from 'node:assert/strict'
import { once } from 'node:events'
import pg from 'pg'

const connectionString = process.env.DATABASE_URL ?? assert.fail('DATABASE_URL is not set')
const pool = new pg.Pool({ connectionString, max: 6 })
const rows = async (...query) => (await pool.query(...query)).rows

await pool.query(`create table node_items (
  id serial primary key, name text unique, tags text[], doc jsonb, data bytea, made timestamptz, stock int default 0)`)

// Parameters are sent as text without types.
const item = {
  name: 'Grüße \' \\ 🐘', tags: ['a', 'b,"c"'], doc: { n: [1, null] }, data: Buffer.from([0, 255, 92]), made: new Date(1e12),
}
const insert = 'insert into node_items (name, tags, doc, data, made) values ($1, $2, $3, $4, $5) returning id'
const [{ id }] = await rows(insert, Object.values(item))
assert.deepEqual(await rows('select name, tags, doc, data, made from node_items where id = any($1)', [[id, 99]]), [item])
await assert.rejects(pool.query(insert, Object.values(item)), { code: '23505', constraint: 'node_items_name_key' })

// Every connection prepares this name once, and uses it in many transactions.
const restock = { name: 'restock', text: 'update node_items set stock = stock + $1 where id = $2' }
await Promise.all(Array.from({ length: 60 }, () => pool.query({ ...restock, values: [1, id] })))

const results = await pool.query('select 1 as a; update node_items set stock = stock + 1; select stock from node_items')
assert.deepEqual(results.map(r => [r.command, r.rowCount]), [['SELECT', 1], ['UPDATE', 1], ['SELECT', 1]])
assert.deepEqual(results[2].rows, [{ stock: 61 }])

// With `rows` the library repeats Execute with a row limit and Flush, outside a transaction.
assert.equal((await rows({ text: 'select generate_series(1, $1::int)', values: [25], rows: 10 })).length, 25)

const client = await pool.connect()
await client.query('begin')
await client.query('update node_items set stock = $1 where id = $2', [7, id])
await client.query('savepoint s')
await assert.rejects(client.query('select 1 / $1::int', [0]), { code: '22012' })
await assert.rejects(client.query('select 1'), { code: '25P02' })
await client.query('rollback to s')
assert.deepEqual(await rows('select stock from node_items'), [{ stock: 61 }])
await client.query('commit')
assert.deepEqual(await rows('select stock from node_items'), [{ stock: 7 }])

const notice = once(client, 'notice')
await client.query("do $$ begin raise notice 'hello'; end $$")
assert.equal((await notice)[0].message, 'hello')

await client.query('listen node_channel')
const notification = once(client, 'notification')
await pool.query('select pg_notify($1, $2)', ['node_channel', 'payload'])
assert.equal((await notification)[0].payload, 'payload')
client.release()

// The library sends this option in its start-up message.
const hasty = new pg.Client({ connectionString, statement_timeout: 2000 })
await hasty.connect()
assert.deepEqual((await hasty.query('show statement_timeout')).rows, [{ statement_timeout: '2s' }])
await hasty.end()

await pool.query('drop table node_items')
await pool.end()
console.log('ok')
