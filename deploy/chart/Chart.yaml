apiVersion: v2
name: drydock
description: Cooperative pod eviction and declarative node maintenance
type: application
version: 0.14.0
appVersion: 0.14.0
kubeVersion: ">=1.32.0-0"
