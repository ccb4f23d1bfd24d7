apiVersion: v2
name: conclave
description: A replicated secrets manager with Vault's API
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
