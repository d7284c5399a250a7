// Runs jobs with BullMQ until SIGTERM. The type jobQueue in jobs_test.go describes its output.
import { setTimeout as sleep } from 'node:timers/promises';
import { Worker } from 'bullmq';

const worker = new Worker('jobs', async (job) => {
  await sleep(10);
  console.log('ran', job.data.number, job.data.text);
}, {
  connection: { url: process.env.REDIS_URL },
  concurrency: 10,
  stalledInterval: Number(process.env.STALLED_INTERVAL ?? 30_000),
});
worker.on('error', (error) => console.log(error.name, error.message));
worker.on('failed', (job, error) => console.log('failed', job?.id, error.message));
worker.on('stalled', (id) => console.log('stalled', id));
process.on('SIGTERM', () => worker.close());
