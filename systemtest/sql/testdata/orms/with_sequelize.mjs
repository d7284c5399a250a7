import { DataTypes, Op, Sequelize } from 'sequelize'
import { each, email, names, rejection, step } from './transcript.mjs'

const sequelize = new Sequelize(process.env.DATABASE_URL, { logging: false })
const required = (type) => ({ type, allowNull: false })
const userColumns = {
  email: { ...required(DataTypes.STRING), unique: true },
  name: DataTypes.STRING,
  visits: { ...required(DataTypes.INTEGER), defaultValue: 0 },
}
const User = sequelize.define('User', userColumns)
const Post = sequelize.define('Post', { title: required(DataTypes.STRING), meta: DataTypes.JSONB })
const Label = sequelize.define('Label', { name: { ...required(DataTypes.STRING), unique: true } })
const Setting = sequelize.define('Setting', { name: { ...required(DataTypes.STRING), unique: true } })
User.hasMany(Post, { foreignKey: { allowNull: false }, onDelete: 'CASCADE' })
Post.belongsTo(User)
Post.belongsTo(Label)
User.belongsToMany(Label, { through: 'UserLabels' })
Label.belongsToMany(User, { through: 'UserLabels' })

const user = (name) => User.findOne({ where: { email: email(name) }, rejectOnEmpty: true })
const titles = (posts) => posts.map((post) => post.title)

async function work() {
  await step('create', () => each(async (name) => {
    const Posts = [1, 2, 3].map((n) => ({ title: `${name}/${n}`, meta: { n } }))
    const created = await User.create({ email: email(name), name, Posts }, { include: Post })
    return created.Posts.filter((post) => post.UserId === created.id).length
  }))
  await step('create a duplicate', () => each(async (name) => {
    const error = await rejection(User.create({ email: email(name) }))
    return [error.name, error.fields]
  }))
  await step('bulkCreate', async () =>
    (await User.bulkCreate(names.map((name) => ({ email: email(`bulk-${name}`) })))).map((u) => u.email))
  const mixed = (prefix) => names.flatMap((name) => [name, prefix + name]).map((name) => ({ email: email(name), name }))
  await step('bulkCreate, ignoreDuplicates', async () => {
    await User.bulkCreate(mixed('ignore-'), { ignoreDuplicates: true })
    return User.count()
  })
  await step('bulkCreate, updateOnDuplicate', async () => {
    const options = { updateOnDuplicate: ['name'], conflictAttributes: ['email'] }
    return (await User.bulkCreate(mixed('update-'), options)).map((u) => u.name)
  })
  await step('upsert', () => each(async (name, i) => {
    const [stored] = await User.upsert({ email: email(i % 3 ? name : `upsert-${name}`), visits: i })
    return [stored.name, stored.visits]
  }))
  await step('upsert by id', () => each(async (name) => {
    const { id } = await Post.findOne({ where: { title: `${name}/1` } })
    const [stored] = await Post.upsert({ id, title: `${name}/1`, meta: { n: 10 }, UserId: (await user(name)).id })
    return [stored.id === id, stored.meta]
  }))

  await step('findOrCreate', () => each(async (name, i) => {
    const where = { email: email(i % 3 ? `new-${name}` : name) }
    const [found, created] = await User.findOrCreate({ where, defaults: { name: "O'Hara; $1 \\ é" } })
    return [found.name, found.visits, created, (await User.findByPk(found.id)).email]
  }))
  await step('findOrCreate of a child', () => each(async (name) => {
    const [post, created] = await Post.findOrCreate({ where: { UserId: (await user(name)).id, title: `${name}/4` } })
    return [post.title, created]
  }))
  await step('findOrCreate in tables that are not sharded', () => each(async (_, i) => {
    const where = { name: `l${i % 3}` }
    return [(await Label.findOrCreate({ where }))[1], (await Setting.findOrCreate({ where }))[1]]
  }))
  await step('findOrCreate meets a duplicate, and its transaction goes on', () => each((name) =>
    sequelize.transaction(async (transaction) => {
      const options = { where: { name: 'nobody' }, defaults: { email: email(name) }, transaction }
      const error = await rejection(User.findOrCreate(options))
      await User.increment('visits', { where: { email: email(name) }, transaction })
      return [error.name, error.fields]
    })))
  await step('findOrCreate at the same time', () => each(async (name) => {
    const results = await Promise.all([1, 2, 3].map(() => User.findOrCreate({ where: { email: email(`race-${name}`) } })))
    return [new Set(results.map(([found]) => found.id)).size, results.filter(([, created]) => created).length]
  }))
  await step('findCreateFind', () => each(async (name, i) =>
    (await User.findCreateFind({ where: { email: email(i % 2 ? name : `fcf-${name}`) } }))[1]))

  await step('set and add relations', () => each(async (name, i) => {
    const [owner, labels] = [await user(name), await Label.findAll({ order: ['name'] })]
    await owner.setLabels(labels.slice(0, 2))
    await owner.setLabels(labels.slice(i % 3))
    await (await owner.createPost({ title: `${name}/5` })).setLabel(labels[i % 3])
    return [await owner.countLabels(), await owner.countPosts()]
  }))
  await step('give a post to another user', () => each(async (name, i) => {
    const post = await Post.findOne({ where: { title: `${name}/2` } })
    await post.setUser(await user(names[(i + 1) % names.length]))
    return (await post.reload({ include: User })).User.name
  }))
  await step('include, with a limit', async () => {
    const { count, rows } = await User.findAndCountAll({
      include: [{ model: Post, required: true, include: Label }, Label], distinct: true, limit: 5, offset: 2,
      order: ['email', [Post, 'title'], [Label, 'name']],
    })
    return [count, rows.map((u) => [u.name, u.Posts.map((p) => [p.title, p.Label?.name]), u.Labels.map((l) => l.name)])]
  })
  await step('include, separately', async () => {
    const include = { model: Post, limit: 2, order: [['title', 'DESC']] }
    return (await User.findAll({ where: { name: names }, include, order: ['email'] })).map((u) => titles(u.Posts))
  })
  await step('group', () => Post.findAll({
    attributes: [[sequelize.fn('count', sequelize.col('Post.id')), 'posts']], include: { model: Label, attributes: ['name'] },
    group: 'Label.name', order: [[Label, 'name']], raw: true,
  }))
  await step('lock and roll back', async () => {
    const error = await rejection(sequelize.transaction(async (transaction) => {
      const locked = await User.findAll({ where: { name: names }, order: ['email'], lock: true, transaction })
      for (const u of locked) await u.update({ visits: 99 }, { transaction })
      throw new Error(`undo ${locked.length}`)
    }))
    return [error.message, await User.sum('visits')]
  })

  await step('destroy in batches', () => each(() => Post.destroy({ where: { title: { [Op.like]: '%/3' } }, limit: 5 })))
  await step('update with a limit', () => Post.update({ meta: null }, { where: { title: { [Op.like]: '%/1' } }, limit: 50 }))
  await step('destroy with a cascade', () => User.destroy({ where: { name: names.slice(8) } }))
  await step('posts', async () => titles(await Post.findAll({ order: ['title'] })))
}

async function migrate() {
  const schema = sequelize.getQueryInterface()
  const role = { ...required(DataTypes.ENUM('reader', 'editor')), defaultValue: 'reader' }
  await step('migrate', () => sequelize.transaction(async (transaction) => {
    await schema.addColumn('Users', 'role', role, { transaction })
    await schema.changeColumn('Posts', 'title', required(DataTypes.TEXT), { transaction })
    await schema.addIndex('Posts', ['title'], { unique: true, transaction })
    await schema.renameColumn('Posts', 'meta', 'details', { transaction })
    return schema.bulkUpdate('Users', { role: 'editor' }, { visits: { [Op.gt]: 3 } }, { transaction }).then(() => true)
  }))
  await step('migrate without a transaction', async () => {
    await schema.addColumn('Posts', 'state', DataTypes.ENUM('draft', 'public'))
    await schema.removeColumn('Posts', 'details')
    return true
  })
  const Member = sequelize.define('User', { ...userColumns, role })
  await step('sync with alter', () => Member.sync({ alter: true }).then(() => true))
  await step('the new column', () => Member.findAll({ attributes: ['email'], where: { role: 'editor' }, order: ['email'] }))
  for (const table of ['Users', 'Posts', 'Labels', 'UserLabels']) {
    await step(`columns of ${table}`, async () => Object.entries(await schema.describeTable(table)).sort())
    await step(`indexes of ${table}`, async () => (await schema.showIndex(table)).map((index) => index.definition))
    await step(`foreign keys of ${table}`, async () =>
      (await schema.getForeignKeyReferencesForTable(table)).map((key) => [key.columnName, key.referencedTableName]).sort())
  }
  await step('tables', async () => (await schema.showAllTables()).sort())
}

if (process.argv[2] === 'install') {
  await sequelize.sync()
} else {
  await step('sync at the start', () => sequelize.sync().then(() => true))
  await work()
  await migrate()
}
await sequelize.close()
