# shellcheck shell=bash
run --explain
says sessions 127.0.0.1:11213
prints '127.0.0.1:1121[12]' hearth router -c router.json --explain get session:42
