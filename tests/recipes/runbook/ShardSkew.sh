# shellcheck shell=bash
export ROUTER_ADMIN=127.0.0.1:9311
servers 127.0.0.1:11211
block NearCacheRoute >router.json
enter 'hearth router -p 11311 -t 1 -c router.json --admin 127.0.0.1:9311 &'
prints 'STORED STORED' ask 11311 'set page:home 0 0 3' old 'set user:1 0 0 3' old

is_in_the_near_cache() {
  local gets=()
  for _ in {1..1000}; do gets+=('get page:home' 'get user:1'); done
  ask 11311 "${gets[@]}" >/dev/null
  prints 'router_near_cache_hits_total [1-9]' curl -fsS http://127.0.0.1:9311/metrics
}
eventually is_in_the_near_cache

# A write that this router does not see shows at once for other keys, and after `ttl_ms` for the hot one.
prints 'STORED STORED' ask 11211 'set page:home 0 0 3' new 'set user:1 0 0 3' new
prints new ask 11311 'get user:1'
eventually prints new ask 11311 'get page:home'
