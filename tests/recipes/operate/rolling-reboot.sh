# shellcheck shell=bash
elsewhere 'hearth wait --safe' tests/it/serve/upkeep.rs
