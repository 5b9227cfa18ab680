apiVersion: v2
name: moon
description: An in-memory database that speaks the Redis protocol, as a cluster that needs no operator
type: application
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.27.0-0"
