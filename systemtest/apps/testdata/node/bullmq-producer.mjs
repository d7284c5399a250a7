// Adds jobs with BullMQ. The type jobQueue in jobs_test.go describes its input and output.
import { createInterface } from 'node:readline';
import { Queue } from 'bullmq';

const queue = new Queue('jobs', { connection: { url: process.env.REDIS_URL } });
queue.on('error', (error) => console.log('error', error.message));
let added = 0;
for await (const line of createInterface({ input: process.stdin })) {
  for (; added < Number(line); added++) await queue.add('job', { number: added, text: `data-${added}` });
}
await queue.close();
