# shellcheck shell=bash
servers 10.0.0.1:11211 10.0.0.2:11211
block PrefixSelectorRoute >router.json
hearth router -c router.json --state state --check-config --strict
enter 'hearth router -p 11311 -c router.json --state state &'
prints 'STORED STORED' ask 11311 'set blog:1 0 0 4' post 'set cart:1 0 0 4' book
prints '^VALUE cart:1 0 4 book END' ask 10.0.0.1:11211 'get blog:1 cart:1'
prints '^VALUE blog:1 0 4 post END' ask 10.0.0.2:11211 'get blog:1 cart:1'
