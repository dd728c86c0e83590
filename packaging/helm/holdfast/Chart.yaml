apiVersion: v2
name: holdfast
description: S3 object store for clusters of nodes with local drives
type: application
# packaging/build sets both to the workspace's version.
version: 0.0.0
appVersion: 0.0.0
