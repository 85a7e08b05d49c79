apiVersion: v2
name: ledgermq
description: A Raft-replicated message broker that speaks the protocols of Apache RocketMQ
type: application
version: 0.4.0
appVersion: "0.4.0"
# The nodes' external ports use the label apps.kubernetes.io/pod-index.
kubeVersion: ">= 1.28.0-0"
