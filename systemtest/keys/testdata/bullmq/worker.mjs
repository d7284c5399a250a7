// Queues jobs with BullMQ and runs them. The type worker in queue_test.go describes its arguments, input and output.
import { EventEmitter, once } from 'node:events';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { Queue, Worker } from 'bullmq';

const [host, port] = process.argv[2].split(':');
const jobs = Number(process.argv[3]);
const options = { prefix: '{bull}', connection: { host, port: Number(port) } };

const queue = new Queue('q', options);
queue.on('error', (error) => console.log('queue error', error.message));
for (let first = 0; first < jobs; first += 500) {
  const numbers = Array.from({ length: Math.min(500, jobs - first) }, (_, i) => first + i);
  await queue.addBulk(numbers.map((n) => ({ name: 'job', data: { text: `data-${n}` }, opts: { jobId: `job-${n}` } })));
}
console.log('queued');

let allowed = 0;
let begun = 0;
const raised = new EventEmitter();
const worker = new Worker('q', async (job) => {
  for (const turn = ++begun; turn > allowed; ) await once(raised, 'allowed');
  await sleep(3); // bounds the rate, so that the test can count on jobs being left
  console.log('ran', job.id, job.data.text);
}, { ...options, concurrency: 4 });
worker.on('error', (error) => console.log('worker error', error.message));
worker.on('failed', (job, error) => console.log('failed', job?.id, error.message));
worker.on('stalled', (id) => console.log('stalled', id));

for await (const line of createInterface({ input: process.stdin })) {
  allowed = Number(line);
  raised.emit('allowed');
}
allowed = Infinity;
raised.emit('allowed');
await worker.close();

const { completed, ...unfinished } = await queue.getJobCounts();
if (Object.values(unfinished).some((count) => count > 0)) console.log('unfinished', JSON.stringify(unfinished));
console.log('completed', completed);
await queue.close();
