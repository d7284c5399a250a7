// Each program prints one line for each step. Ids are left out, since the sidecar may skip some.

// step prints what action returns. After an error the program goes on, so that one run shows every fault.
export async function step(name, action) {
  try {
    console.log(`${name}: ${JSON.stringify(await action())}`)
  } catch (error) {
    console.log(`${name}: FAILED ${JSON.stringify(error.message)}`)
    console.error(name, error.sql ?? error.query ?? '')
    process.exitCode = 1
  }
}

// rejection returns the error of a promise that has to fail.
export function rejection(promise) {
  return promise.then(() => Promise.reject(new Error('there was no error')), (error) => error)
}

// There are enough users for each step to meet rows on both shards.
export const names = Array.from({ length: 12 }, (_, i) => `u${String(i).padStart(2, '0')}`)
export const email = (name) => `${name}@example.com`

// each calls action for one name after the other, and returns the results.
export async function each(action) {
  const results = []
  for (const [i, name] of names.entries()) results.push(await action(name, i))
  return results
}
