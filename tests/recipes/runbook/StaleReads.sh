# shellcheck shell=bash
member
prints STORED ask 11211 'set greeting 0 0 5' hello
run 'hearth key'
says 'All is well' hello pending
