# shellcheck shell=bash
needs jq
servers 127.0.0.1:11211 127.0.0.1:11212
options='-p 11311 --sharded a=127.0.0.1:11211 --admin 127.0.0.1:9311 --state state --coordinator own'
enter "hearth router $options &"
old=$!
eventually store_keys 11311
start --take-over "s/OLD_OPTIONS/$options/"
wait $old
eventually has_keys 11311
eventually hearth status

# The list in force has a server that the options lack.
enter 'hearth add b=127.0.0.1:11212'
run .config.pools
says 'a=127.0.0.1:11211.*b=127.0.0.1:11212'
