// Four Socket.IO servers with the Redis adapter, each with one client: three at REDIS_URL and one at OTHER_REDIS_URL.
// The adapter takes the number of subscribers of its channel for the number of servers.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { createAdapter } from '@socket.io/redis-adapter';
import { createClient } from 'redis';
import { Server } from 'socket.io';
import { io as connect } from 'socket.io-client';

const patience = 60_000;

async function start(name, url) {
  const pubClient = createClient({ url });
  const subClient = pubClient.duplicate();
  await Promise.all([pubClient.connect(), subClient.connect()]);
  const http = createServer();
  const server = new Server(http, { adapter: createAdapter(pubClient, subClient, { requestsTimeout: patience }) });
  server.on('connection', (socket) => { socket.data.name = name; });
  server.on('name', (reply) => reply(name));
  await once(http.listen(0, '127.0.0.1'), 'listening');
  await subClient.ping(); // its reply follows those to the adapter's subscriptions

  const client = connect(`http://127.0.0.1:${http.address().port}`);
  client.on('name', (reply) => reply(name));
  await once(client, 'connect');
  return { name, server, client };
}

const { REDIS_URL: url, OTHER_REDIS_URL: otherURL } = process.env;
const nodes = await Promise.all([start('a', url), start('b', url), start('c', url), start('d', otherURL)]);
const report = (what, names) => console.log(what, names.sort().join(' '));

for (const { name, server } of [nodes[0], nodes[3]]) {
  const heard = nodes.map(async (node) => `${node.name}:${await once(node.client, 'news')}`);
  server.emit('news', name);
  report('broadcast', await Promise.all(heard));
  report('fetchSockets', (await server.fetchSockets()).map((socket) => socket.data.name));
  report('emitWithAck', await server.timeout(patience).emitWithAck('name'));
  report('serverSideEmitWithAck', await server.serverSideEmitWithAck('name'));
}
process.exit();
