# shellcheck shell=bash
# What shell scripts share: a folder that goes away, programs that end with the script, and a wait with an end.
folder=$(mktemp -d)
# Some programs read their files as a user of their own.
chmod 755 "$folder"
started=()
end() {
  [ ${#started[@]} -eq 0 ] || { kill "${started[@]}" && wait "${started[@]}"; } 2>/dev/null
  rm -rf "$folder"
}
trap end EXIT

start() { # start COMMAND…: in the background, with a log
  "$@" >>"$folder/log" 2>&1 &
  started+=($!)
}

# Waits up to 30 seconds until a command prints what is expected.
until_says() { # until_says WHAT EXPECTED COMMAND…
  local what=$1 expected=$2 said='' try
  shift 2
  for try in $(seq 300); do
    said=$("$@" 2>&1)
    [[ $said == *"$expected"* ]] && return
    # What has ended answers no more.
    [ ${#started[@]} -eq 0 ] || kill -0 "${started[@]}" 2>/dev/null || break
    sleep 0.1
  done
  echo "$what: expected $expected, got $said ($try tries)"
  tail -n 20 "$folder/log"
  exit 1
}

# A request to memcached's port. In a shell of its own: a server that hangs up ends that one alone.
# shellcheck disable=SC2154 # The script that sources this file sets host and port.
ask() ( # ask LINE…: prints the answer
  exec 3<>"/dev/tcp/$host/$port" && printf '%s\r\n' "$@" quit >&3 && tr -d '\r' <&3
)
