// A member on node-zookeeper-client. The argument is `correct` or names a bug.
'use strict';

const zookeeper = require('node-zookeeper-client');

const mode = process.argv[2];

function start(first) {
  const client = zookeeper.createClient(process.env.OSTLER_SERVERS);
  const register = () => client.exists('/member', register, (error, stat) => {
    if (!error && !stat) client.create('/member', zookeeper.CreateMode.EPHEMERAL, () => {});
  });
  const watch = () => client.exists('/config', watch, () => {});
  client.on('connected', () => {
    register();
    if (first || mode !== 'watches-once') watch();
  });
  client.once('expired', () => {
    // Without another client the event loop is empty, and the process ends with status 0.
    if (mode !== 'ignores-expiry') start(false);
  });
  client.connect();
}

start(true);
