# shellcheck shell=bash
target=${CARGO_TARGET_DIR:-$ROOT/target}
needs root setpriv "$target"/postgresql-{10,18}/bin/initdb
# shellcheck source=tests/recipes/database.sh
. "$ROOT/tests/recipes/database.sh"
as() { setpriv --reuid postgres --regid postgres --clear-groups -- "$@"; }
postgres() { as pg_ctl -w -D "$PGHOST/data" -o "-k $PGHOST -c fsync=off" -l "$PGHOST/log" "$@" >/dev/null; }
sql() { psql -qAt shop <<<"$1"; }

# The steps refuse a table whose updates would fail, and leave it as it was.
an_awkward_table_is_refused() { # an_awkward_table_is_refused COLUMNS WORDS…
  local words
  sql "CREATE TABLE awkward ($1)"
  for words in "${@:2}"; do run "$words" 's/users/awkward/g; s/\n$/ || true/'; done
  says ERROR
  psql -q shop -c 'DELETE FROM awkward'
}

follow_the_page() { # follow_the_page VERSION FURTHER_COLUMNS
  local words
  # The user postgres may be unable to enter the checkout.
  mkdir "programs-$1" && mount --bind "$target/postgresql-$1" "programs-$1"
  export PATH=$PWD/programs-$1/bin:$PATH PGHOST=$PWD/db-$1 PGUSER=postgres
  install -d -o postgres "$PGHOST"
  as initdb --auth-local=trust --auth-host=scram-sha-256 -U postgres --no-sync -D "$PGHOST/data" >/dev/null
  postgres start
  psql -q -c 'CREATE DATABASE shop'
  sql "CREATE TABLE users (id int PRIMARY KEY, mail text $2); INSERT INTO users VALUES (7, 'old@x')"
  rm -rf router
  servers 127.0.0.1:11211

  run wal_level
  postgres restart
  run 'CREATE ROLE'
  run 'FULL; EXPLAIN'
  run 'CREATE PUBLICATION'
  [ "$1" -lt 18 ] || run 'PostgreSQL 18 or newer'
  run 'ADD TABLE'
  run 'router -p 11311'
  a_changed_row_loses_its_keys
  run 9311/changes
  says '"role": "reader"'
  a_client_reads_what_it_wrote pg_current_wal_insert_lsn
  run pg_size_pretty
  says 'hearth \| [tf] \| [0-9]+ '
  run 'DROP PUBLICATION'
  prints '^0 $' sql 'SELECT count(*) FROM pg_replication_slots'

  sql "CREATE TABLE orders (id int) PARTITION BY RANGE (id); CREATE PUBLICATION hearth"
  sql "SELECT pg_create_logical_replication_slot('hearth', 'test_decoding')" >/dev/null
  {
    [ "$1" -lt 12 ] || block pg_partition_tree
    for words in timezone 'USING INDEX' pg_create_logical confirmed_flush_lsn "slot('hearth');"; do block "$words"; done
  } >statements.sql
  psql -q shop -v ON_ERROR_STOP=1 -f statements.sql >/dev/null
  prints '^hearth2.pgoutput $' sql 'SELECT slot_name, plugin FROM pg_replication_slots'
}

follow_the_page 10 ''
# Without a primary key, the table has no replica identity.
an_awkward_table_is_refused 'id int' 'ADD TABLE'
postgres -m immediate stop
stop_all

follow_the_page 18 ', lowered text GENERATED ALWAYS AS (lower(mail)) STORED'
an_awkward_table_is_refused 'id int PRIMARY KEY, twice int GENERATED ALWAYS AS (id * 2) VIRTUAL' 'FULL; EXPLAIN' 'ADD TABLE'
# They are in operate/database.md.
the_urls_of_the_main_page_lead_to_the_primary postgres://
postgres -m immediate stop
