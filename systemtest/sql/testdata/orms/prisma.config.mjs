import { PrismaPg } from '@prisma/adapter-pg'
import pg from 'pg'

// The adapter knows neither "char" nor name, which the catalogs of any server have. It is told that they are text.
const asText = { 18: 25, 19: 25, 1002: 1009, 1003: 1009 }

async function adapter() {
  const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, allowExitOnIdle: true })
  pool.on('connect', ({ connection }) => connection.prependListener('rowDescription', ({ fields }) => {
    for (const field of fields) field.dataTypeID = asText[field.dataTypeID] ?? field.dataTypeID
  }))
  return new PrismaPg(pool)
}

// With a driver adapter, and engineType "client" in the schemas, Prisma needs none of the programs that it downloads.
export default {
  experimental: { adapter: true },
  engine: 'js',
  adapter,
  schema: `prisma/release${process.env.RELEASE}.prisma`,
  migrations: { path: 'prisma/migrations' },
}
