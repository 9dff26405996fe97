apiVersion: v2
name: merganser
description: A leaderless, replicated key-value store with pluggable conflict resolution
type: application
# `packaging/set-version` sets both to the program's version. appVersion is the default tag of the image.
version: 0.1.5
appVersion: 0.1.5
kubeVersion: ">=1.27.0-0"
