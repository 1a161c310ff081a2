# shellcheck shell=bash
# What the scenarios of outages share. Source it after steps.sh.

api_services=(apiservice/v1alpha{3,1}.coordination.k8s.io)

installer_nodes() {
  system get pods -l app.kubernetes.io/name=drydock-installer -o json | jq -j '[.items[].spec.nodeName] | sort | join(" ")'
}
is_served_by() { prints "$1 $1" kubectl get "${api_services[@]}" -o 'jsonpath={.items[*].spec.service.name}'; }
# record_switches: from now on; was_served_by COMPONENT... then compares the Services that each APIService has named.
record_switches() {
  local name
  for name in "${api_services[@]}"; do
    kubectl get "$name" --watch -o 'jsonpath={.spec.service.name}{"\n"}' >"$CLUSTER/${name#*/}.targets" 2>/dev/null &
  done
  eventually 30 was_served_by apiserver
}
was_served_by() {
  local name
  for name in "${api_services[@]}"; do
    prints "$(printf 'drydock-%s\n' "$@")" uniq "$CLUSTER/${name#*/}.targets" || return
  done
}
stand_in_answers() { mentions 'a stand-in answers' fails kubectl get nm --request-timeout=5s; }

# is_true_or_fails PATH TEXT: a response of Drydock's API has this text, or is a server error, or does not come.
is_true_or_fails() {
  local response
  sleep 0.3
  response=$(curl --silent --max-time 2 --write-out ' %{http_code}' --cacert "$CLUSTER/ca.crt" --cert "$CLUSTER/admin.crt" \
    --key "$CLUSTER/admin.key" "https://10.77.0.1:6443/apis/coordination.k8s.io/$1") || return 0
  [[ $response == *"$2"*' 200' || $response == *' 5'?? || $response == *' 429' ]] || { echo "$1: $response" >&2; return 1; }
}
# is_never_denied MAINTENANCE: neither a 404 nor a list without it.
is_never_denied() {
  is_true_or_fails "v1alpha3/nodemaintenances/$1" "\"$1\"" && is_true_or_fails v1alpha1/nodemaintenances "\"$1\""
}

# is_gone_within_two_minutes NAMESPACE START: counted from this value of SECONDS.
is_gone_within_two_minutes() {
  kubectl wait "namespace/$1" --for=delete --timeout="$(($2 + 120 - SECONDS))s"
  echo "The namespace $1 was gone after $((SECONDS - $2)) s."
  [ $((SECONDS - $2)) -le 120 ]
}
