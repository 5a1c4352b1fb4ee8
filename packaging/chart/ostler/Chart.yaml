apiVersion: v2
name: ostler
description: A coordination service that every ZooKeeper client can use as it is
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.27.0-0"
keywords: [zookeeper, coordination, consensus]
