# shellcheck shell=bash
needs root mariadbd mariadb setpriv
# shellcheck source=tests/recipes/database.sh
. "$ROOT/tests/recipes/database.sh"
install -d -o mysql db
block '[mariadbd]' >server.cnf
printf '[client]\nuser=root\npassword=\nsocket=%s\n' "$PWD/db/sock" >client.cnf
as=(setpriv --reuid mysql --regid mysql --clear-groups --)
"${as[@]}" mariadb-install-db --no-defaults --auth-root-authentication-method=normal --skip-test-db --datadir="$PWD/db/data" >/dev/null
"${as[@]}" mariadbd --defaults-file="$PWD/server.cnf" --datadir="$PWD/db/data" --socket="$PWD/db/sock" --bind-address=127.0.0.1 \
  --innodb-buffer-pool-size=32M >db/log 2>&1 &
mariadb() { command mariadb --defaults-file="$PWD/client.cnf" "$@"; }
sql() { mariadb --skip-column-names shop -e "$1"; }
eventually mariadb -e 'CREATE DATABASE shop'
sql "CREATE TABLE users (id int PRIMARY KEY, mail varchar(99)); INSERT INTO users VALUES (7, 'old@x')"
servers 127.0.0.1:11211

run 'CREATE USER'
run 'SLAVE MONITOR'
run 'router -p 11311'
a_changed_row_loses_its_keys
run 9311/changes
says '"role": "reader"' '"rule_problems": \[\]'
a_client_reads_what_it_wrote @@last_gtid
# They are in operate/database.md.
the_urls_of_the_main_page_lead_to_the_primary mysql://
run 'DROP USER'
prints '^0' sql "SELECT count(*) FROM mysql.user WHERE user = 'cache'"
