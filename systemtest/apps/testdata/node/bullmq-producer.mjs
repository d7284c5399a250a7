// Adds jobs with BullMQ. The type jobQueue in jobs_test.go describes its input and output.
import { createReadStream } from 'node:fs';
import { createInterface } from 'node:readline';
import { Queue } from 'bullmq';

const queue = new Queue('jobs', { connection: { url: process.env.REDIS_URL } });
queue.on('error', (error) => console.log(error.name, error.message));
let added = 0;
for await (const line of createInterface({ input: createReadStream(null, { fd: 3 }) })) {
  const jobs = [];
  for (; added < Number(line); added++) jobs.push({ name: 'job', data: { number: added, text: `data-${added}` } });
  await queue.addBulk(jobs);
}
await queue.close();
