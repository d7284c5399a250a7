// The quick start of BullMQ: a queue, a worker and events, with a delayed job, a repeated attempt and a flow.
import { FlowProducer, Queue, QueueEvents, Worker } from 'bullmq';

const connection = { url: process.env.REDIS_URL };
const queue = new Queue('paint', { connection });
const events = new QueueEvents('paint', { connection, lastEventId: '0' });
const flows = new FlowProducer({ connection });
const worker = new Worker('paint', async (job) => {
  if (job.name === 'flaky' && job.attemptsMade === 0) throw new Error('the first attempt fails');
  if (job.name === 'parent') return Object.values(await job.getChildrenValues()).sort().join(' and ');
  return job.data.color;
}, { connection });
const parts = [worker, events, flows, queue];
for (const part of parts) part.on('error', (error) => console.log('error', error.message));

const report = async (job) => console.log(job.name, await job.waitUntilFinished(events));
await report(await queue.add('plain', { color: 'blue' }));
await report(await queue.add('delayed', { color: 'green' }, { delay: 100 }));
await report(await queue.add('flaky', { color: 'red' }, { attempts: 2 }));
const children = ['black', 'white'].map((color) => ({ name: 'child', queueName: 'paint', data: { color } }));
await report((await flows.add({ name: 'parent', queueName: 'paint', children })).job);
console.log('completed', await queue.getCompletedCount());
console.log('workers', await queue.getWorkersCount());
for (const part of parts) await part.close();
