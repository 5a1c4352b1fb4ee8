# Sourced by zoo-cfg.sh: what the variables of a container mean. docs/reference/container.md shows this table.
#
#   VARIABLE KIND SETTING SWITCH [TEXT]
#
# KIND    value: becomes the value of SETTING in zoo.cfg. yes: likewise, from yes or no to true or false.
#         own: zoo-cfg.sh knows what to do with it. none: it has no effect, for the reason in TEXT.
# SWITCH  another variable, which must be yes; - is none.
variables() {
    cat <<'END'
# As in the official image
ZOO_MY_ID own - - this server's number in `ZOO_SERVERS`; 1 if unset. The file `myid` wins if there is one
ZOO_SERVERS own server.* - the ensemble, in either form: `server.1=zk1:2888:3888;2181 server.2=...`, or `zk1:2888:3888::1,zk2:2888:3888::2`, where the numbers may be left out
ZOO_TICK_TIME value tickTime -
ZOO_INIT_LIMIT value initLimit -
ZOO_SYNC_LIMIT value syncLimit -
ZOO_MAX_CLIENT_CNXNS value maxClientCnxns -
ZOO_AUTOPURGE_PURGEINTERVAL value autopurge.purgeInterval -
ZOO_AUTOPURGE_SNAPRETAINCOUNT value autopurge.snapRetainCount -
ZOO_STANDALONE_ENABLED yes standaloneEnabled -
ZOO_ADMINSERVER_ENABLED yes admin.enableServer -
ZOO_4LW_COMMANDS_WHITELIST value 4lw.commands.whitelist - `srvr, ruok` if unset; with Bitnami's variables or volume also `mntr`
ZOO_CFG_EXTRA own - - more lines of `zoo.cfg`, separated by white space
ZOO_CONF_DIR own - - directory of `zoo.cfg`
ZOO_DATA_DIR own dataDir -
ZOO_DATA_LOG_DIR own dataLogDir - directory of the log, [if a volume keeps it](#volumes)
ZOO_DATADIR_AUTOCREATE_DISABLE own datadir.autocreate - any value turns the setting off, as in `zkServer.sh`
ZOO_LOG_DIR own - - output of a server that `zkServer.sh start` has put into the background
ZOO_LOG4J_PROP own - - its first word is the level of the log, as in `ZOO_LOG_LEVEL`
ZK_SERVER_HEAP none - - there is no JVM, and the server allocates memory as needed
# As in Bitnami's image
ZOO_SERVER_ID own - - the same as `ZOO_MY_ID`
ZOO_PORT_NUMBER value clientPort -
ZOO_PEER_TYPE value peerType -
ZOO_MAX_CNXNS value maxCnxns -
ZOO_MAX_SESSION_TIMEOUT value maxSessionTimeout -
ZOO_AUTOPURGE_INTERVAL value autopurge.purgeInterval -
ZOO_AUTOPURGE_RETAIN_COUNT value autopurge.snapRetainCount -
ZOO_PRE_ALLOC_SIZE value preAllocSize -
ZOO_SNAPCOUNT value snapCount -
ZOO_RECONFIG_ENABLED yes reconfigEnabled -
ZOO_LISTEN_ALLIPS_ENABLED yes quorumListenOnAllIPs -
ZOO_FIPS_MODE yes fips-mode -
ZOO_ENABLE_ADMIN_SERVER yes admin.enableServer -
ZOO_ADMIN_SERVER_ADDRESS value admin.serverAddress -
ZOO_ADMIN_SERVER_PORT_NUMBER value admin.serverPort -
ZOO_ENABLE_PROMETHEUS_METRICS own metricsProvider.className - `yes`: metrics for Prometheus on a port of their own
ZOO_PROMETHEUS_METRICS_PORT_NUMBER value metricsProvider.httpPort ZOO_ENABLE_PROMETHEUS_METRICS
ZOO_LOG_LEVEL own - - `ERROR`, `WARN`, `INFO`, `DEBUG`, `TRACE` or `OFF`
ZOO_HC_TIMEOUT own - - seconds that `healthcheck.sh` waits for an answer
ZOO_HEAP_SIZE none - - there is no JVM, and the server allocates memory as needed
ALLOW_ANONYMOUS_LOGIN own - - `no`: `ZOO_ENABLE_AUTH=yes` is required. `yes`: clients need not log in
ZOO_ENABLE_AUTH own sessionRequireClientSASLAuth - `yes`: clients log in by SASL; only these are served, unless `ALLOW_ANONYMOUS_LOGIN=yes`
ZOO_SERVER_USERS own ostler.jaasFile ZOO_ENABLE_AUTH their names, separated by commas. In a new tree they own the root (`ostler.rootOwners`)
ZOO_SERVER_PASSWORDS own ostler.jaasFile ZOO_ENABLE_AUTH their passwords, in the same order
ZOO_CLIENT_USER own - ZOO_ENABLE_AUTH user name for `zkCli.sh`
ZOO_CLIENT_PASSWORD own - ZOO_ENABLE_AUTH that user's password
ZOO_ENABLE_QUORUM_AUTH own quorum.auth.* - `yes`: servers log in to each other
ZOO_QUORUM_LEARNER_USER own ostler.jaasFile ZOO_ENABLE_QUORUM_AUTH user name that this server logs in with
ZOO_QUORUM_LEARNER_PASSWORD own ostler.jaasFile ZOO_ENABLE_QUORUM_AUTH password of that user
ZOO_QUORUM_SERVER_USERS own ostler.jaasFile ZOO_ENABLE_QUORUM_AUTH comma-separated users that other servers may log in as
ZOO_QUORUM_SERVER_PASSWORDS own ostler.jaasFile ZOO_ENABLE_QUORUM_AUTH their passwords, in the same order
ZOO_TLS_CLIENT_ENABLE own secureClientPort - `yes`: enables TLS for clients
ZOO_TLS_PORT_NUMBER value secureClientPort ZOO_TLS_CLIENT_ENABLE
ZOO_TLS_CLIENT_KEYSTORE_FILE value ssl.keyStore.location ZOO_TLS_CLIENT_ENABLE
ZOO_TLS_CLIENT_KEYSTORE_TYPE value ssl.keyStore.type ZOO_TLS_CLIENT_ENABLE
ZOO_TLS_CLIENT_KEYSTORE_PASSWORD value ssl.keyStore.password ZOO_TLS_CLIENT_ENABLE
ZOO_TLS_CLIENT_TRUSTSTORE_FILE value ssl.trustStore.location ZOO_TLS_CLIENT_ENABLE
ZOO_TLS_CLIENT_TRUSTSTORE_TYPE value ssl.trustStore.type ZOO_TLS_CLIENT_ENABLE
ZOO_TLS_CLIENT_TRUSTSTORE_PASSWORD value ssl.trustStore.password ZOO_TLS_CLIENT_ENABLE
ZOO_TLS_CLIENT_AUTH value ssl.clientAuth ZOO_TLS_CLIENT_ENABLE
ZOO_TLS_QUORUM_ENABLE yes sslQuorum -
ZOO_TLS_QUORUM_KEYSTORE_FILE value ssl.quorum.keyStore.location ZOO_TLS_QUORUM_ENABLE
ZOO_TLS_QUORUM_KEYSTORE_TYPE value ssl.quorum.keyStore.type ZOO_TLS_QUORUM_ENABLE
ZOO_TLS_QUORUM_KEYSTORE_PASSWORD value ssl.quorum.keyStore.password ZOO_TLS_QUORUM_ENABLE
ZOO_TLS_QUORUM_TRUSTSTORE_FILE value ssl.quorum.trustStore.location ZOO_TLS_QUORUM_ENABLE
ZOO_TLS_QUORUM_TRUSTSTORE_TYPE value ssl.quorum.trustStore.type ZOO_TLS_QUORUM_ENABLE
ZOO_TLS_QUORUM_TRUSTSTORE_PASSWORD value ssl.quorum.trustStore.password ZOO_TLS_QUORUM_ENABLE
ZOO_TLS_QUORUM_CLIENT_AUTH value ssl.quorum.clientAuth ZOO_TLS_QUORUM_ENABLE
# Only in this image
ZOO_IGNORE own - - paths and variables, separated by commas, for which the server would otherwise refuse to start
END
}
