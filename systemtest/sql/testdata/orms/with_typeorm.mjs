import { DataSource, EntitySchema, In, Like } from 'typeorm'
import { each, email, names, rejection, step } from './transcript.mjs'

// connect returns the data source of a release of the application. The second one has more columns and an index.
function connect(release) {
  const id = { type: Number, primary: true, generated: true }
  const second = release === 2
  const entities = [{
    name: 'User',
    columns: {
      id, email: { type: String, unique: true }, name: { type: String, nullable: true }, visits: { type: Number, default: 0 },
      updated: { type: Date, updateDate: true }, deleted: { type: Date, deleteDate: true, nullable: true },
      ...second && { role: { type: 'enum', enum: ['reader', 'editor'], default: 'reader' } },
    },
    relations: {
      posts: { type: 'one-to-many', target: 'Post', inverseSide: 'author', cascade: true },
      labels: { type: 'many-to-many', target: 'Label', joinTable: true },
    },
  }, {
    name: 'Post',
    columns: { id, title: { type: String }, ...second && { meta: { type: 'jsonb', nullable: true } } },
    relations: {
      author: { type: 'many-to-one', target: 'User', inverseSide: 'posts', nullable: false, onDelete: 'CASCADE' },
      label: { type: 'many-to-one', target: 'Label' },
    },
    indices: second ? [{ columns: ['title'], unique: true }] : [],
  }, {
    name: 'Label',
    columns: { id, name: { type: String, unique: true } },
  }].map((options) => new EntitySchema(options))
  return new DataSource({ type: 'postgres', url: process.env.DATABASE_URL, entities }).initialize()
}

const difference = async (source) => (await source.driver.createSchemaBuilder().log()).upQueries.map((q) => q.query)

async function wantNoDifference(source) {
  const proposed = await difference(source)
  if (proposed.length > 0) throw new Error(proposed.join('; '))
  return proposed
}

async function work(source) {
  const [users, posts, labels] = ['User', 'Post', 'Label'].map((name) => source.getRepository(name))
  const user = (name, relations) => users.findOneOrFail({ where: { email: email(name) }, relations })
  const mixed = (prefix) => names.flatMap((name) => [name, prefix + name]).map((name) => ({ email: email(name), name }))

  await step('save', () => each(async (name) => {
    const saved = await users.save({ email: email(name), name, posts: [1, 2, 3].map((n) => ({ title: `${name}/${n}` })) })
    return [saved.visits, await posts.countBy({ author: { id: saved.id } })]
  }))
  await step('save a duplicate', () => each(async (name) => {
    const { driverError } = await rejection(users.save({ email: email(name) }))
    return [driverError?.code, driverError?.constraint, driverError?.detail]
  }))
  await step('save many', async () => {
    const saved = await users.save(names.map((name) => ({ email: email(`bulk-${name}`) })))
    return Promise.all(saved.map(async ({ id }) => (await users.findOneBy({ id })).email))
  })
  await step('upsert', () => each(async (name, i) => {
    const { identifiers } = await users.upsert({ email: email(i % 3 ? name : `upsert-${name}`), visits: i }, ['email'])
    const stored = await users.findOneBy(identifiers[0])
    return [stored.email, stored.name, stored.visits]
  }))
  await step('upsert many', async () => {
    const { identifiers } = await users.upsert(mixed('many-'), ['email'])
    return Promise.all(identifiers.map(async (id) => (await users.findOneBy(id)).name))
  })
  await step('upsert what has changed', async () =>
    (await users.upsert(mixed('changed-'), { conflictPaths: ['email'], skipUpdateIfNoValuesChanged: true })).raw.length)
  await step('upsert of a reference table', async () =>
    (await labels.upsert(['l0', 'l1', 'l2'].map((name) => ({ name })), ['name'])).identifiers.length)
  await step('find or create', () => each(async (name, i) => {
    const values = { email: email(i % 3 ? `new-${name}` : name) }
    const { raw } = await users.createQueryBuilder().insert().values({ ...values }).orIgnore().execute()
    return [raw.length, (await users.findOneByOrFail(values)).name]
  }))

  await step('save relations', () => each(async (name, i) => {
    const [owner, all] = [await user(name, { labels: true }), await labels.find({ order: { name: 'ASC' } })]
    await users.save({ ...owner, labels: all.slice(0, 2) })
    await users.save({ ...owner, labels: all.slice(i % 3) })
    await posts.save({ title: `${name}/4`, author: owner, label: all[i % 3] })
    return (await user(name, { labels: true })).labels.map((label) => label.name).sort()
  }))
  await step('give a post to another user', () => each(async (name, i) => {
    const post = await posts.findOneBy({ title: `${name}/2` })
    await posts.save({ ...post, author: await user(names[(i + 1) % names.length]) })
    return (await posts.findOne({ where: { id: post.id }, relations: { author: true } })).author.name
  }))
  for (const relationLoadStrategy of ['join', 'query']) {
    await step(`a page with relations, by ${relationLoadStrategy}`, async () => {
      const [page, count] = await users.findAndCount({
        where: { name: In(names) }, relations: { posts: { label: true }, labels: true }, relationLoadStrategy,
        order: { email: 'ASC' }, skip: 2, take: 5,
      })
      return [count, page.map((u) => [u.name, u.posts.map((p) => [p.title, p.label?.name]).sort(), u.labels.length])]
    })
  }
  await step('group', () => posts.createQueryBuilder('post').leftJoin('post.label', 'label')
    .select('label.name', 'label').addSelect('count(*)', 'posts').groupBy('label.name').orderBy('label.name').getRawMany())
  await step('lock and roll back', async () => {
    const error = await rejection(source.transaction(async (manager) => {
      const options = { where: { name: In(names) }, order: { email: 'ASC' }, lock: { mode: 'pessimistic_write' } }
      const locked = await manager.find('User', options)
      await manager.increment('User', { id: In(locked.map((u) => u.id)) }, 'visits', 100)
      throw new Error(`undo ${locked.length}`)
    }))
    return [error.message, await users.sum('visits')]
  })

  await step('delete in batches', () => each(async () => {
    const batch = posts.createQueryBuilder('p').select('p.id').where('p.title like :title').limit(5)
    const deletion = posts.createQueryBuilder().delete().where(`id in (${batch.getQuery()})`, { title: '%/3' })
    return (await deletion.execute()).affected
  }))
  await step('soft delete', async () => [(await users.softDelete({ email: Like('many-%') })).affected, await users.count()])
  await step('remove with a cascade', async () => (await users.remove(await users.findBy({ name: In(names.slice(8)) }))).length)
  await step('posts', async () => (await posts.find({ order: { title: 'ASC' } })).map((post) => post.title))
}

// migrate does what migration:generate and migration:run do.
async function migrate(source) {
  await step('migrate', async () => {
    const statements = await difference(source)
    source.migrations.push({
      name: 'Second1700000000000',
      async up(runner) {
        for (const statement of statements) await runner.query(statement)
        await runner.query(`update "user" set role = 'editor' where visits > 3`)
      },
    })
    return [statements, (await source.runMigrations()).map((migration) => migration.name)]
  })
  await step('the new column', async () =>
    (await source.manager.find('User', { where: { role: 'editor' }, order: { email: 'ASC' } })).map((u) => u.email))
}

const first = await connect(1)
if (process.argv[2] === 'install') {
  await first.synchronize()
} else {
  await step('schema:log', () => wantNoDifference(first))
  await work(first)
  const second = await connect(2)
  await migrate(second)
  await step('schema:log after the migration', () => wantNoDifference(second))
  await second.destroy()
}
await first.destroy()
