# shellcheck shell=bash
run '--flash cache-files'
run cache_node_flash
says cache_node_flash_written_bytes_total

# shellcheck source=tests/recipes/traffic.sh
. "$ROOT/tests/recipes/traffic.sh"
traffic cache1:11211 cache2:11211
run 'hearth forecast' 's/$/ --requests 12000/'
says 'With 5 times the memory [0-9.]+ % of reads hit'
