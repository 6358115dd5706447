# shellcheck shell=bash
member "$(block --router-args)"
prints '^END' ask 11211 'get missing'
run 'router_(misses'
says router_misses_{in_flight,in_flight_limit,waiting,refused_total} router_database_response_seconds

block LeaseRoute >router.json
enter 'hearth router -p 11312 -c router.json --admin 127.0.0.1:9312 &'
prints '^END STORED VALUE' ask 11312 'get report:1' 'set report:1 0 0 1' x 'get report:1'
prints 'router_database_response_seconds' curl -fsS http://127.0.0.1:9312/metrics

run builtin:metastable
says 'Simulated: .*[0-9.]+ % of the requests failed.*hit rate was back [0-9].*Simulated: The database was overloaded.*--protect-database error'
