import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { PrismaPg } from '@prisma/adapter-pg'
import { each, email, names, rejection, step } from './transcript.mjs'

// cli runs Prisma's command line for a release of the application, and returns what it has printed.
function cli(release, ...args) {
  const env = { ...process.env, RELEASE: release, CHECKPOINT_DISABLE: '1', PRISMA_HIDE_UPDATE_MESSAGE: '1' }
  const { status, stdout, stderr } = spawnSync('node_modules/.bin/prisma', args, { env, encoding: 'utf8' })
  if (status !== 0) throw new Error(`prisma ${args.join(' ')}: exit ${status}\n${stdout}${stderr}`)
  return stdout
}

// push has Prisma compare the database with a release's schema, and migrate it if they differ.
function push(release, outcome) {
  const printed = cli(release, 'db', 'push', '--accept-data-loss', '--skip-generate')
  if (!printed.includes(outcome)) throw new Error(printed)
  return outcome
}

async function connect(release) {
  const client = `./prisma/client${release}/index.js`
  if (!existsSync(client)) cli(release, 'generate', '--no-hints')
  const { PrismaClient } = await import(client)
  return new PrismaClient({ adapter: new PrismaPg({ connectionString: process.env.DATABASE_URL }) })
}

async function work(prisma) {
  const by = (name) => ({ email: email(name) })
  const postTitles = { select: { title: true }, orderBy: { title: 'asc' } }
  const labelNames = { select: { name: true }, orderBy: { name: 'asc' } }

  await step('create', () => each((name) => prisma.user.create({
    data: { ...by(name), name, posts: { create: [1, 2, 3].map((n) => ({ title: `${name}/${n}` })) } },
    select: { name: true, visits: true, posts: postTitles },
  })))
  await step('create a duplicate', () => each(async (name) => {
    const error = await rejection(prisma.user.create({ data: by(name) }))
    return [error.code, error.meta]
  }))
  await step('createManyAndReturn', () =>
    prisma.user.createManyAndReturn({ data: names.map((name) => by(`bulk-${name}`)), omit: { id: true } }))
  await step('createMany, skipDuplicates', () =>
    prisma.user.createMany({ data: names.flatMap((name) => [by(name), by(`skip-${name}`)]), skipDuplicates: true }))
  await step('upsert', () => each((name, i) => {
    const where = by(i % 3 ? name : `upsert-${name}`)
    return prisma.user.upsert({ where, create: where, update: { visits: { increment: i } }, omit: { id: true } })
  }))
  await step('find or create', () => each((name, i) => {
    const where = by(i % 3 ? `new-${name}` : name)
    return prisma.user.upsert({ where, create: where, update: {}, omit: { id: true } })
  }))

  await step('connectOrCreate', () => each((name, i) => {
    const [author, label] = [by(i % 2 ? name : `author-${name}`), { name: `l${i % 3}` }]
    return prisma.post.create({
      data: {
        title: `${name}/4`,
        author: { connectOrCreate: { where: author, create: author } },
        label: { connectOrCreate: { where: label, create: label } },
      },
      select: { author: { select: { email: true } }, label: { select: { name: true } } },
    })
  }))
  await step('connect, set and disconnect labels', () => each(async (name, i) => {
    const change = (labels) => prisma.user.update({ where: by(name), data: { labels }, select: { labels: labelNames } })
    const all = ['l0', 'l1', 'l2'].map((name) => ({ name }))
    return [await change({ connect: all }), await change({ set: all.slice(i % 3) }), await change({ disconnect: all[1] })]
  }))
  await step('connect a post to another user', () => each(async (name, i) => {
    const { id } = await prisma.post.findFirstOrThrow({ where: { title: `${name}/2` } })
    const author = { connect: by(names[(i + 1) % names.length]) }
    return prisma.post.update({ where: { id }, data: { author }, select: { author: { select: { name: true } } } })
  }))
  await step('connect several posts to a user', async () => {
    const connect = await prisma.post.findMany({ where: { title: { endsWith: '/1' } }, select: { id: true } })
    return prisma.user.update({ where: by(names[0]), data: { posts: { connect } }, select: { posts: postTitles } })
  })
  await step('a page with relations', () => prisma.user.findMany({
    where: { posts: { some: { title: { contains: '/' } } }, labels: { none: { name: 'l1' } } },
    select: { email: true, posts: { ...postTitles, take: 2 }, labels: labelNames, _count: true },
    orderBy: [{ posts: { _count: 'desc' } }, { email: 'asc' }], skip: 2, take: 8,
  }))
  await step('a page after a cursor', () =>
    prisma.user.findMany({ cursor: by(names[3]), orderBy: { email: 'asc' }, take: 4, select: { email: true } }))
  await step('aggregate', async () => [
    await prisma.user.aggregate({ _count: true, _sum: { visits: true }, _avg: { visits: true } }),
    await prisma.user.groupBy({ by: ['visits'], _count: true, orderBy: { visits: 'asc' } }),
  ])
  await step('roll back', async () => {
    const error = await rejection(prisma.$transaction([
      prisma.user.updateMany({ data: { visits: { increment: 100 } } }),
      prisma.user.create({ data: by(names[5]) }),
    ]))
    return [error.code, await prisma.user.aggregate({ _sum: { visits: true } })]
  })

  await step('updateMany by a relation', () =>
    prisma.user.updateMany({ where: { posts: { some: { label: { name: 'l0' } } } }, data: { visits: { increment: 1 } } }))
  await step('deleteMany in batches', () => each(() => prisma.post.deleteMany({ where: { title: { endsWith: '/3' } }, limit: 5 })))
  await step('deleteMany by a relation', () => prisma.post.deleteMany({ where: { author: { email: { startsWith: 'author-' } } } }))
  await step('deleteMany with a cascade', () => prisma.user.deleteMany({ where: { name: { in: names.slice(8) } } }))
  await step('posts', () => prisma.post.findMany(postTitles))
}

if (process.argv[2] === 'install') {
  cli(1, 'migrate', 'deploy')
} else {
  await step('db push finds no difference after sharding', () => push(1, 'already in sync'))
  const first = await connect(1)
  await work(first)
  await first.$disconnect()

  await step('db push', () => push(2, 'now in sync'))
  const second = await connect(2)
  await step('the new column', () => second.user.updateManyAndReturn({
    where: { visits: { gt: 3 } }, data: { role: 'EDITOR' }, select: { email: true, role: true },
  }).then((users) => users.map((user) => [user.email, user.role]).sort()))
  await second.$disconnect()
  await step('db push finds no difference', () => push(2, 'already in sync'))
}
