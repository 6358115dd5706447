# shellcheck shell=bash
run 'hearth resize'
says '20,8[0-9]{2} '
# The page's alternative to replicas: 14 servers are enough, and 13 are not.
run 'hearth resize' 's/--from 6 --to 6/--from 14 --to 14/'
says '11,[78][0-9]{2} '
run 'hearth resize' 's/--from 6 --to 6/--from 13 --to 13/'
says '12,3[0-9]{2} '
