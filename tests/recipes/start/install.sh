# shellcheck shell=bash
needs root
mount -t tmpfs tmpfs /dev/shm
HOME=$PWD XDG_STATE_HOME='' start 'hearth serve'
cache=$!
eventually curl -fsS http://127.0.0.1:9311/readyz
run 'set greeting'
prints '<html' curl -fsS http://127.0.0.1:9311
stop "$cache" INT
