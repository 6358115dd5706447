# shellcheck shell=bash
# Plays one page of the manual, inside the namespaces that `run` has made. The page's script uses these functions.
#
# WORDS choose a block: the first one that contains them and is not used yet, or else the first that contains them.
# EDIT is a script of `sed -E` for each command of the block. It shortens a long run, or fills in a placeholder.
set -eum
PATIENCE_SECONDS=90
outputs=0 output=/dev/null

fail() { echo "$*" >&3 && exit 1; }

needs() { # needs root|PROGRAM|/PATH…: skips the page if one is missing
  local thing
  for thing in "$@"; do
    case $thing in
      root) grep -q 4294967295 /proc/self/uid_map ;;
      /*) [ -e "$thing" ] ;;
      *) command -v "$thing" >/dev/null ;;
    esac || { echo "no $thing" >&3 && exit 77; }
  done
}

eventually() { # eventually COMMAND…: repeats the command until it succeeds
  local deadline=$((SECONDS + PATIENCE_SECONDS))
  until "$@" >"$WORK/attempt" 2>&1; do
    [ $SECONDS -lt $deadline ] || fail "not within $PATIENCE_SECONDS s: $*: $(tail -n 40 "$WORK/attempt")"
    sleep 0.2
  done
}

# The blocks

find_block() { # find_block WORDS: prints the block's folder
  local text found=()
  mapfile -t found < <(grep -lF -- "$1" "$WORK"/blocks/*/text)
  [ ${#found[@]} -gt 0 ] || fail "$PAGE has no block with: $1. Correct tests/recipes/${PAGE%.md}.sh"
  for text in "${found[@]}"; do
    [ -e "${text%text}used" ] || { echo "${text%/text}" && return; }
  done
  echo "${found[0]%/text}"
}

block() { # block WORDS: prints a block, to use it as a file
  local folder
  folder=$(find_block "$1") || exit
  touch "$folder/used"
  cat "$folder/text"
}

elsewhere() { # elsewhere WORDS FILE: another test reads this block from the page, by the same words
  block "$1" >/dev/null
  if ! grep -qF -- "$1" "$ROOT/$2" || ! grep -qF "$PAGE" "$ROOT/$2"; then fail "$2 does not read the block with: $1"; fi
}

run() { # run WORDS [EDIT]: runs a block, and before it the earlier `sh` blocks that have not run yet
  local folder
  folder=$(find_block "$1") || exit
  run_due_before "$folder"
  run_folder "$folder" "${2:-}"
}

start() { # start WORDS [EDIT]: the same for a command that stays in the foreground. `$!` is its process
  run "$1" "${2:-}"$'\n''s/$/ \&/'
}

run_due_before() {
  local due
  for due in "$WORK"/blocks/*/due; do
    if [ -e "$due" ] && [[ $due < $1 ]] && [ ! -e "${due%due}used" ]; then run_folder "${due%/due}" ''; fi
  done
}

run_folder() {
  local commands answer
  touch "$1/used"
  mapfile -d '' commands < <(sed -zE "$2" "$1/commands")
  enter "${commands[@]}"
  while IFS= read -r answer; do
    grep -qF -- "$answer" "$output" || fail "the page shows this line, but the commands do not print it: $answer"
  done <"$1/answers"
}

# Enters commands as a reader does, who waits for the line `ready` of each server before the next command.
enter() { # enter COMMANDS…
  local typed servers=0
  output=$WORK/output.$((outputs += 1))
  for typed in "$@"; do
    echo "\$ $typed" >&3
    eval "$typed" >>"$output" 2>&1
    servers=$((servers + $(grep -cE '^(hearth )?(cache-node|router) .*&$' <<<"${typed//$'\\\n'/}" || true)))
    eventually has_ready_lines $servers
  done
}

has_ready_lines() { [ "$(grep -c '^ready ' "$output")" -ge "$1" ]; }

# The checks

says() { # says PATTERN…: the last commands have printed each of these extended regular expressions
  local pattern
  for pattern in "$@"; do has_said "$pattern" || fail "the output lacks: $pattern"; done
}

# It takes the output as one line, because programs break their sentences.
has_said() { tr -s '\r\n ' ' ' <"$output" | grep -aE -- "$1" >/dev/null; }

prints() { # prints PATTERN COMMAND…: the command prints this, whatever its exit code
  local printed
  printed=$("${@:2}" 2>&1 | tr -s '\r\n ' ' ')
  grep -aqE -- "$1" <<<"$printed" || { echo "${*:2}: expected $1 in: $printed" && return 1; }
}

ask() { # ask [HOST:]PORT LINE…: sends the lines in memcached's protocol, and prints the replies
  local host=127.0.0.1
  [[ $1 != *:* ]] || host=${1%:*}
  printf '%s\r\n' "${@:2}" quit | nc -N "$host" "${1##*:}"
}

store_keys() { # store_keys [HOST:]PORT: stores 100 keys
  local lines=() key
  for key in key:{1..100}; do lines+=("set $key 0 0 5" value); done
  [ "$(ask "$1" "${lines[@]}" | grep -c ^STORED)" -eq 100 ]
}

has_keys() { # has_keys [HOST:]PORT: all keys of `store_keys` are hits
  prints '^100 $' grep -c ^VALUE <(ask "$1" "get $(echo key:{1..100})")
}

# The reader's machines

addresses() { # addresses IP[=NAME]…: gives this namespace further addresses, and host names for them
  local each
  for each in "$@"; do
    ip address replace "${each%=*}/32" dev lo
    [[ $each != *=* ]] || { private /etc && echo "${each/=/ }" >>/etc/hosts; }
  done
}

private() { # private FOLDER: from now on, only this page sees what it writes there
  local layer=$WORK/layers/${1//\//_}
  [ ! -d "$layer" ] || return 0
  needs root
  # The upper layer cannot lie on another overlay, as /tmp does in a container.
  mkdir -p "$layer" && mount -t tmpfs tmpfs "$layer" && mkdir "$layer"/{upper,work}
  mount -t overlay overlay -o "lowerdir=$1,upperdir=$layer/upper,workdir=$layer/work" "$1"
  # The overlay hides a file that was mounted below it.
  [ "$1" != /etc ] || grep -qs localhost /etc/hosts || echo "127.0.0.1 localhost" >>/etc/hosts
}

servers() { # servers IP:PORT…: starts a cache-node at each address
  local each
  for each in "$@"; do
    [[ $each == 127.* ]] || addresses "${each%:*}"
    enter "hearth cache-node -t 1 -l ${each%:*} -p ${each##*:} &"
  done
}

member() { # member [OPTION…]: starts a cluster of one machine, on the default ports
  enter "hearth serve -t 1 --state $PWD/member --persist off $* &"
  eventually prints STORED ask 11211 'set ready 0 0 3' yes
}

stop() { # stop JOB [SIGNAL]: ends a process, such as $!, and waits for it
  kill "-${2:-TERM}" "$1"
  wait "$1" || true
}

stop_all() {
  local job
  for job in $(jobs -p); do kill -KILL -- "-$job" || true; done 2>/dev/null
  wait 2>/dev/null
}

finish() {
  local status=$?
  [ $status -eq 0 ] || [ $status -eq 77 ] || { tail -n 60 "$output" && echo "(exit code $status)"; } >&3
  stop_all
  if grep -as -A 3 'panicked at' "$WORK"/output.* >&3; then exit 1; fi
}

exec 3>&1
trap finish EXIT
needs ip nc curl
ip link set lo up
script=$ROOT/tests/recipes/${PAGE%.md}.sh
# shellcheck source=/dev/null
[ ! -e "$script" ] || . "$script"
run_due_before "$WORK/blocks/9999"
