# shellcheck shell=bash
block 'auto_eject_hosts: true' >nutcracker.yml
run --convert
block '"pools"' >alpha.json
python3 -c 'import json; made, shown = (json.load(open(name)) for name in ("router.json", "alpha.json")); assert made == shown, made'

servers 10.0.0.1:11211 10.0.0.2:11211
enter 'hearth router -p 22121 -c alpha.json &'
store_keys 22121
has_keys 22121
