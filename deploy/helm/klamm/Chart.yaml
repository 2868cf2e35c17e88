apiVersion: v2
name: klamm
description: A streaming platform that speaks Kafka's protocol, with its schema registry and web console
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.25.0-0"
keywords: [kafka, streaming, schema-registry]
