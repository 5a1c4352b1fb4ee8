// Executes the commands that calls.py describes, with node-zookeeper-client.
'use strict';

const readline = require('readline');
const zookeeper = require('node-zookeeper-client');
const jute = require('node-zookeeper-client/lib/jute');

const { ACL, CreateMode, Exception } = zookeeper;
const sessions = new Map();
const watcher = () => {};
const DETAILS = {
  ephemeral: (path) => [path],
  owner: (data, stat) => [stat.ephemeralOwner.toString('hex'), data.length],
};

function perform(client, operation, path, data, acl, done) {
  switch (operation) {
    case 'create': return client.create(path, data, acl, done);
    case 'ephemeral': return client.create(path, data, acl, CreateMode.EPHEMERAL, done);
    case 'setData': return client.setData(path, data, -1, done);
    case 'setACL': return client.setACL(path, acl, -1, done);
    case 'delete': return client.remove(path, -1, done);
    case 'multi': return client.transaction().create(`${path}0`, data, acl).create(`${path}1`, data, acl).commit(done);
    case 'emptyMulti': return client.transaction().commit(done);
    case 'exists': return client.exists(path, watcher, done);
    case 'owner':
    case 'getData': return client.getData(path, watcher, done);
    case 'getChildren2': return client.getChildren(path, watcher, done);
    case 'getACL': return client.getACL(path, done);
    case 'close':
      client.close();
      return done();
    case 'auth': {
      // The library reports only a failure, so a read shows that the server has got past the packet.
      let answer = (error) => { answer = () => {}; done(error); };
      client.once('authenticationFailed', () => answer({ code: Exception.AUTH_FAILED }));
      client.addAuthInfo('digest', data);
      return client.exists('/', (error) => setImmediate(() => answer(error)));
    }
    default: {
      const header = new jute.protocol.RequestHeader();
      header.type = Number(/^opcode(-?\d+)$/.exec(operation)[1]);
      return client.connectionManager.queue(new jute.Request(header, new jute.protocol.DeleteRequest(path, -1)), done);
    }
  }
}

readline.createInterface({ input: process.stdin }).on('close', process.exit).on('line', (line) => {
  const [label, operation, path, ...counts] = line.split(' ');
  const [number] = label.split('.');
  const [padding, size, entries] = counts.map(Number);
  const state = ({ client, losses }) => console.log(label, client.getSessionId().toString('hex'), `${losses}`);
  if (operation === 'open') {
    const session = { client: zookeeper.createClient(path, { sessionTimeout: size }), losses: 0 };
    sessions.set(number, session);
    for (const name of ['connected', 'disconnected', 'expired']) session.client.on(name, () => console.log(`${number}.state ${name}`));
    session.client.on('disconnected', () => session.losses++).once('connected', () => state(session)).connect();
  } else if (operation === 'state') {
    state(sessions.get(number));
  } else {
    const acl = [...ACL.OPEN_ACL_UNSAFE, ...Array(entries).fill(ACL.CREATOR_ALL_ACL[0])];
    const details = DETAILS[operation] ?? (() => []);
    const done = (error, ...results) => console.log(`${label} ${error ? error.code : [0, ...details(...results)].join(' ')}`);
    perform(sessions.get(number).client, operation, path + 'x'.repeat(padding), Buffer.alloc(size, 'x'), acl, done);
  }
});
