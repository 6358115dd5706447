# shellcheck shell=bash
elsewhere 'option tcp-check' tests/clients/haproxy/check
elsewhere 'probe ready' tests/clients/varnish/check
elsewhere 'docker run' tests/containers/manifests.py
elsewhere 'docker compose' tests/containers/compose.py
