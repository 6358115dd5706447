# shellcheck shell=bash
# For the pages about PostgreSQL and MariaDB. Their scripts define `sql STATEMENT`, which prints the bare result.
reads_the_log() { eventually prints '"role": "reader"' curl -fsS "http://127.0.0.1:${1:-9311}/changes"; }

a_changed_row_loses_its_keys() {
  reads_the_log
  prints 'STORED STORED' ask 11311 'set user:7 0 0 3' old 'set mail:old@x 0 0 3' old
  sql "UPDATE users SET mail = 'new@x' WHERE id = 7"
  eventually prints '^END' ask 11311 'get user:7 mail:old@x'
}

# The page's get never returns the old value, and returns a new one when the router has reached the position.
a_client_reads_what_it_wrote() { # a_client_reads_what_it_wrote WORDS_OF_THE_QUERY
  local position get
  prints STORED ask 11311 'set user:7 0 0 3' old
  position=$(sql "UPDATE users SET mail = 'newer@x' WHERE id = 7; COMMIT; $(block "$1")" | tail -n 1)
  get=$(block '|after=' | sed "s,=.*,=$position,")
  prints '^END' ask 11311 "$get"
  eventually prints "VALUE user:7.after=$position 0 3 new" ask 11311 'set user:7 0 0 3' new "$get"
}

# Each server of a list but the last is down.
the_urls_of_the_main_page_lead_to_the_primary() { # … SCHEME
  local url urls
  addresses 127.0.0.1=db.example.com 127.0.0.2=db1.example.com 127.0.0.1=db2.example.com
  urls=$("$ROOT/tests/recipes/manual.py" operate/database.md "$1" | grep "^$1")
  for url in $urls; do
    enter "hearth router -p 11312 --sharded 127.0.0.1:11211 --admin 127.0.0.1:9312 --invalidation-rules rules.toml --database '${url/:5433/:5432}' &"
    reads_the_log 9312
    stop $!
  done
}
