# shellcheck shell=bash
run 'hearth resize'
says 'The items fit' 'warm with Hearth 95 % 5,000 no dip'
# The page's figures for one replica: 14 servers are enough, and 13 are not.
without='s/--copies 2 -m 7168//; s/--from 10 --to 9'
run 'hearth resize' "$without/--from 10 --to 10/"
says 'not safe.* 14,500 '
run 'hearth resize' "$without/--from 14 --to 14/"
says 'A restart is safe'
run 'hearth resize' "$without/--from 13 --to 13/"
says 'A restart is not safe'
