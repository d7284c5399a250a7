// Uses the batches of cache-manager and Keyv with their default options, and prints how many keys each call has found.
import KeyvRedis from '@keyv/redis';
import { createCache } from 'cache-manager';
import Keyv from 'keyv';

const keys = Array.from({ length: 20 }, (_, i) => `key:${i}`);
const entries = keys.map((key) => ({ key, value: `value of ${key}`, ttl: 600_000 }));
const countRight = (values) => values.filter((value, i) => value === entries[i].value).length;
const newKeyv = () => new Keyv({ store: new KeyvRedis(process.env.REDIS_URL) });

const cache = createCache({ stores: [newKeyv()] });
await cache.mset(entries);
console.log('mget after mset', countRight(await cache.mget(keys)));
await cache.mdel(keys.slice(5));
console.log('mget after mdel', countRight(await cache.mget(keys)));
await cache.disconnect();

const keyv = newKeyv();
await keyv.setMany(entries);
console.log('getMany after setMany', countRight(await keyv.getMany(keys)));
console.log('hasMany', (await keyv.hasMany(keys)).filter(Boolean).length);
console.log('deleteMany', (await keyv.deleteMany(keys)).filter(Boolean).length);
console.log('getMany after deleteMany', countRight(await keyv.getMany(keys)));
await keyv.disconnect();
