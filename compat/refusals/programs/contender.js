// Executes the commands that contenders.py describes, with node-zookeeper-client. The library has no lock, so the znode is named after
// the session, to be found after a connection loss.
'use strict';

const readline = require('readline');
const { promisify } = require('util');
const zookeeper = require('node-zookeeper-client');

let client;
let path;

const call = (method, ...parameters) => promisify(client[method]).call(client, ...parameters);
const session = () => client.getSessionId().toString('hex');
const sequence = (name) => Number(name.slice(-10));

async function step() {
  const prefix = `${session()}-lock-`;
  const queue = (await call('getChildren', path)).sort((a, b) => sequence(a) - sequence(b));
  const position = queue.findIndex((name) => name.startsWith(prefix));
  if (position < 0) {
    await call('create', `${path}/${prefix}`, Buffer.alloc(8), zookeeper.CreateMode.EPHEMERAL_SEQUENTIAL);
  } else if (position > 0) {
    await new Promise((resolve, reject) => {
      call('exists', `${path}/${queue[position - 1]}`, resolve).then((stat) => stat || resolve(), reject);
    });
  }
  return position === 0;
}

const commands = {
  async open(servers, timeoutMs, lockPath) {
    path = lockPath;
    client = zookeeper.createClient(servers, { sessionTimeout: Number(timeoutMs) });
    client.on('disconnected', () => console.log('disconnected'));
    client.on('expired', () => console.log('error the session expired'));
    await new Promise((resolve) => client.once('connected', resolve).connect());
    return `opened ${session()}`;
  },

  async acquire() {
    console.log('acquiring');
    for (;;) {
      try {
        if (await step()) return 'holds';
      } catch (error) {
        if (error.code !== zookeeper.Exception.CONNECTION_LOSS) throw error;
        console.log(`retries ${error}`);
      }
    }
  },

  async write(bytes) {
    // The library checks the size of the data, but not that of the whole request.
    const transaction = client.transaction();
    for (let half = 0; half < 2; half++) transaction.setData(path, Buffer.alloc(bytes / 2), -1);
    return new Promise((resolve) => transaction.commit((error) => resolve(`written ${error ? error.code : 0}`)));
  },

  async close() {
    client.removeAllListeners('disconnected');
    await new Promise((resolve) => client.once('disconnected', resolve).close());
    return 'closed';
  },
};

readline.createInterface({ input: process.stdin }).on('close', process.exit).on('line', (line) => {
  const [command, ...parameters] = line.split(' ');
  commands[command](...parameters).then(console.log, (error) => console.log(`error ${error}`));
});
