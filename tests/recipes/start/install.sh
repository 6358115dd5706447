# shellcheck shell=bash
elsewhere 'apt install' tests/containers/units.py
elsewhere 'enable --now hearth-cache-node' tests/containers/units.py
elsewhere CACHE_NODE_FLAGS= tests/containers/units.py
elsewhere 'docker run' tests/containers/manifests.py
elsewhere 'docker compose' tests/containers/compose.py
