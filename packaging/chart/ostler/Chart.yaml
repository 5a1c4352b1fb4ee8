apiVersion: v2
name: ostler
description: A coordination service that every ZooKeeper client can use as it is
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.27.0-0"
keywords: [zookeeper, coordination, consensus]
