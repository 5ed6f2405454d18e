apiVersion: v2
name: roadstead
description: A container registry, as a single instance or as a cluster
type: application
# The chart has the version of the program that it installs.
version: 1.2.0
appVersion: 1.2.0
# StatefulSets number their pods from 1, and pods know their number.
kubeVersion: ">=1.28.0-0"
keywords: [registry, oci, docker, distribution]
