// Reads each of KEYS keys with a default ioredis client, 100 a second, without waiting for replies. The value of key:N
// must be N. It prints the outcomes as JSON when all have come.
import { once } from 'node:events';
import { setTimeout } from 'node:timers/promises';
import Redis from 'ioredis';

const redis = new Redis(process.env.REDIS_URL);
await once(redis, 'ready');
const report = { right: 0, wrong: 0, errors: {}, slowestMs: 0 };

async function read(n) {
  const began = performance.now();
  try {
    report[(await redis.get(`key:${n}`)) === String(n) ? 'right' : 'wrong']++;
    report.slowestMs = Math.max(report.slowestMs, Math.round(performance.now() - began));
  } catch (error) {
    const codeAndServer = error.message.split(' ', 2).join(' ');
    report.errors[codeAndServer] = (report.errors[codeAndServer] ?? 0) + 1;
  }
}

const reads = [];
for (let n = 0; n < Number(process.env.KEYS); n++) {
  reads.push(read(n));
  await setTimeout(10);
}
await Promise.all(reads);
console.log(JSON.stringify(report));
redis.disconnect();
