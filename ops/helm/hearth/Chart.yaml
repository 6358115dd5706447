apiVersion: v2
name: hearth
description: A memcached-compatible cache cluster that stays warm
type: application
# Both are set by ops/release.
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.30.0-0"
keywords: [memcached, cache, mcrouter, twemproxy]
