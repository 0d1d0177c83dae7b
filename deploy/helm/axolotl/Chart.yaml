apiVersion: v2
name: axolotl
description: A self-healing BFT chain with Ethereum JSON-RPC. Installs the registry, which starts the nodes, and the gateway.
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.25.0-0"
