# Three ZooKeeper servers under the guard, each with an Ostler server that shares its network and volumes. See README.md.
# First create the servers' secret: (umask 077; echo QUORUM_SECRET=$(openssl rand -hex 32) > .env)
x-common: &common
  # All processes need the same user. ZooKeeper's entrypoint drops root only if its command is zkServer.sh.
  user: "1000:1000"
  restart: unless-stopped
  configs: [{source: zoo, target: /conf/zoo.cfg}]

x-zookeeper: &zookeeper
  <<: *common
  image: zookeeper:3.9
  init: true
  command: /ostler/ostler move guard /conf/zoo.cfg -- zkServer.sh start-foreground
  depends_on:
    copy-ostler: {condition: service_completed_successfully}

x-ostler: &ostler
  <<: *common
  image: ostler
  command: ostler serve /conf/zoo.cfg --beside-zookeeper
  secrets: [{source: quorum, uid: "1000", mode: 0400}]
  # Ostler opens no client port before the cut.
  healthcheck: {disable: true}

services:
  copy-ostler:
    image: ostler
    entrypoint: [copy-ostler.sh, /ostler]
    volumes: ["ostler:/ostler"]

  zoo1: {<<: *zookeeper, environment: {ZOO_MY_ID: 1}, volumes: ["ostler:/ostler:ro", "data1:/data", "log1:/datalog"]}
  zoo2: {<<: *zookeeper, environment: {ZOO_MY_ID: 2}, volumes: ["ostler:/ostler:ro", "data2:/data", "log2:/datalog"]}
  zoo3: {<<: *zookeeper, environment: {ZOO_MY_ID: 3}, volumes: ["ostler:/ostler:ro", "data3:/data", "log3:/datalog"]}

  ostler1: {<<: *ostler, network_mode: "service:zoo1", volumes_from: [zoo1]}
  ostler2: {<<: *ostler, network_mode: "service:zoo2", volumes_from: [zoo2]}
  ostler3: {<<: *ostler, network_mode: "service:zoo3", volumes_from: [zoo3]}

configs:
  zoo:
    content: |
      dataDir=/data
      dataLogDir=/datalog
      tickTime=2000
      initLimit=10
      syncLimit=5
      quorum.secretFile=/run/secrets/quorum
      server.1=zoo1:2888:3888;2181
      server.2=zoo2:2888:3888;2181
      server.3=zoo3:2888:3888;2181

volumes: {ostler: {}, data1: {}, data2: {}, data3: {}, log1: {}, log2: {}, log3: {}}
secrets: {quorum: {environment: QUORUM_SECRET}}
