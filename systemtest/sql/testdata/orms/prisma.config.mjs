import { PrismaPg } from '@prisma/adapter-pg'
import pg from 'pg'

const [char, name, text, charArray, nameArray, textArray] = [18, 19, 25, 1002, 1003, 1009] // OIDs
const asText = { [char]: text, [name]: text, [charArray]: textArray, [nameArray]: textArray }
const prismaCharacter = 6 // in its ColumnTypeEnum

// CatalogAdapter adds the types "char" and name, without which PrismaPg cannot read the catalogs of any server.
class CatalogAdapter extends PrismaPg {
  #charColumns = new Set()

  constructor() {
    const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, allowExitOnIdle: true })
    super(pool)
    pool.on('connect', ({ connection }) => connection.prependListener('rowDescription', ({ fields }) => {
      for (const field of fields) {
        if (field.dataTypeID === char) this.#charColumns.add(field.name)
        field.dataTypeID = asText[field.dataTypeID] ?? field.dataTypeID
      }
    }))
  }

  async connect() {
    const adapter = await super.connect()
    const queryRaw = adapter.queryRaw.bind(adapter)
    adapter.queryRaw = async (query) => {
      this.#charColumns.clear()
      const result = await queryRaw(query)
      result.columnNames.forEach((column, i) => {
        if (this.#charColumns.has(column)) result.columnTypes[i] = prismaCharacter
      })
      return result
    }
    return adapter
  }
}

// The command line leaves a timer of a minute behind, which must not delay its exit.
const { setTimeout } = globalThis
globalThis.setTimeout = (action, ms, ...args) => {
  const timer = setTimeout(action, ms, ...args)
  return ms >= 60_000 ? timer.unref() : timer
}

// With a driver adapter, and engineType "client" in the schemas, Prisma needs none of the programs that it downloads.
// Prisma 7 and later take no adapter here, so package.json stays at 6.
export default {
  experimental: { adapter: true },
  engine: 'js',
  adapter: async () => new CatalogAdapter(),
  schema: `prisma/release${process.env.RELEASE}.prisma`,
  migrations: { path: 'prisma/migrations' },
}
