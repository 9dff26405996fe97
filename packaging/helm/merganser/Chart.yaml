apiVersion: v2
name: merganser
description: A leaderless, replicated key-value store with pluggable conflict resolution
type: application
# `packaging/build chart` sets both to the program's version.
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.27.0-0"
