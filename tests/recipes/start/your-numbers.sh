# shellcheck shell=bash
elsewhere 'hearth resize --to' tests/it/serve/forecasts.rs

run 'resize --from 8 --to 10' 's/$/ --dry-run/'
says '8 to 10, cold .*too many' 'one server at a time' 'An example.*cold loses [0-9,]+ hits, and warm loses no hits'

run 'resize --from 8 --to 4'
says 'The items do not fit' '[0-9]+ % more memory'
