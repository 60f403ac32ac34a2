apiVersion: v2
name: orch
description: Servers, workers, agents and proxies of an orch cluster
type: application
version: 0.6.0
appVersion: 0.6.0
# For preStop's sleep: the image has no shell.
kubeVersion: ">=1.30.0-0"
