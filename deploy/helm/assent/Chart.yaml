apiVersion: v2
name: assent
description: A cluster of Assent, the distributed transaction coordinator, with TLS and authentication
type: application
version: 0.16.0
kubeVersion: ">=1.30.0-0" # for a preStop hook that sleeps without a shell
