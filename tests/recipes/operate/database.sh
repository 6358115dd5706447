# shellcheck shell=bash
elsewhere postgres:// tests/recipes/operate/database-postgresql.sh
elsewhere mysql:// tests/recipes/operate/database-mysql.sh

run --row-keys
says user:7 mail:ann@example.com

run 'router -p 11311'
for key in user:7 mail:ann@example.{com,org} user:8; do prints STORED ask 11311 "set $key 0 0 1" x; done
run '"op": "u"'
prints '^VALUE user:8 0 1 x END' ask 11311 'get user:7 mail:ann@example.com mail:ann@example.org user:8'
