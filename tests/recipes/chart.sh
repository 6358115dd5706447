# shellcheck shell=bash
# For pages with commands of helm. There is no cluster here, so `install` and `upgrade` print the objects.
needs helm
command helm package "$ROOT/ops/helm/hearth" >/dev/null 2>&1
mv hearth-*.tgz hearth-VERSION.tgz

helm() {
  local word words=()
  for word in "${@:2}"; do
    case $word in
      --reuse-values) words+=("${installed[@]:2}") ;;
      *) words+=("$word") ;;
    esac
  done
  # The first two words are the release and the chart.
  [ "$1" != install ] || installed=("${words[@]}")
  command helm template "${words[@]}"
}
