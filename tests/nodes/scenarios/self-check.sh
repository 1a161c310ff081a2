# shellcheck shell=bash
# Faults that leave a drain unprotected. doctor finds each, and after its remedy a drain keeps a single replica up.
source tests/nodes/web.sh

# finds STATUS CHECK PATTERN [FLAG...]: doctor has such a finding, and its last line does not say that Drydock is healthy.
finds() {
  { kubectl drydock doctor -o wide "${@:4}" || true; } >"$CLUSTER/doctor.txt"
  grep -A 2 -E "^$1 +$2" "$CLUSTER/doctor.txt" | tr '\n' ' ' | grep -E "$3" && [[ $(tail -n 1 "$CLUSTER/doctor.txt") != *'is healthy'* ]]
}
is_healthy() { mentions 'Drydock is healthy\.$' kubectl drydock doctor; }

# survives_drain: doctor is silent, and no request fails while kubectl drains the replica's node.
survives_drain() {
  local node
  eventually 90 is_healthy >/dev/null
  node=$(kubectl get pods -l app=single -o 'jsonpath={.items[0].spec.nodeName}')
  start_load request "$url"
  kubectl_drain "$node" --pod-selector app=single
  no_request_failed
  kubectl uncordon "$node"
  eventually 60 is_settled single
}

# drop NODE MATCH: a firewall in the node's own network namespace drops these packets to its pods.
drop() {
  nsenter --net="/run/netns/$1" nft -f - <<<"table ip firewall { chain forward { type filter hook forward priority 0; $2 drop; }; }"
}
admit() { nsenter --net="/run/netns/$1" nft delete table ip firewall; }
controller_nodes() { system get pods -l app.kubernetes.io/name=drydock-controller -o 'jsonpath={.items[*].spec.nodeName}'; }

# policy NAME SPEC BINDING-SPEC
policy() {
  kubectl apply -f - <<YAML
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: $1}
spec: {$2}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: $1}
spec: {policyName: $1, validationActions: [Deny], ${3:-}}
YAML
}

step "The README's install, on a volume of 1 GiB that every node can mount"
volume=$CLUSTER/volumes/small
mkdir "$volume"
truncate --size 1G "$volume.img"
mkfs.ext4 -q -m 0 "$volume.img"
mount -o loop "$volume.img" "$volume"
for node in n1 n2; do nsenter --mount --target "$(cat "$CLUSTER/$node.pid")" mount "$(findmnt -no SOURCE "$volume")" "$volume"; done
kubectl get pv movable-1 -o json | jq --arg path "$volume" '.metadata = {name: "small"} | del(.status)
  | .spec += {storageClassName: "small", capacity: {storage: "1Gi"}, local: {path: $path}}' | kubectl create -f -
install_as_in_readme --set storage.className=small,storage.size=1Gi
is_healthy
start_web single 1
url=$(url_of single)

step "The volume is full"
kubectl create clusterrolebinding operator --clusterrole drydock-node-operator --user operator
kubectl create clusterrolebinding requester --clusterrole drydock-requester --user operator
fallocate --length $(($(df --output=avail "$volume" | tail -n 1) - 80000))K "$volume/other-data"
eventually 60 finds FAILED Store 'free space on its volume'
finds FAILED Store 'free space on its volume' --as operator
finds skipped Rehearsal impersonate --as operator
rm "$volume/other-data"
survives_drain

step "A firewall drops kube-apiserver's packets to the controllers"
for node in n1 n2; do drop $node 'tcp dport 10258'; done
finds FAILED Bridge "reach the controller's port"
for node in n1 n2; do admit $node; done
survives_drain

step "It drops only new connections, and only on one node"
read -r node _ <<<"$(controller_nodes)"
drop "$node" 'ct state new tcp dport 10258'
finds WARNING Network 'new connection to drydock-controller.*firewall'
admit "$node"
survives_drain

step "A policy for all resources has a parameter that Drydock's server may not read"
everything='[{apiGroups: ["*"], apiVersions: ["*"], operations: [CREATE], resources: ["*"], scope: Namespaced}]'
kubectl create configmap parameter
policy with-parameter "paramKind: {apiVersion: v1, kind: ConfigMap}, matchConstraints: {resourceRules: $everything}, validations: [{expression: 'true'}]" \
  'paramRef: {namespace: default, name: parameter, parameterNotFoundAction: Allow}'
eventually 60 finds WARNING Rehearsal "with-parameter.*drydock-apiserver-policy-params"
sed -n "/\`\`\`yaml test=role\$/,/\`\`\`\$/{/\`\`\`/!p}" docs/reference/admission.md | kubectl apply -f -
survives_drain

step "A webhook for all resources admits only kube-apiserver's connections"
/usr/bin/python3 tests/nodes/allowing_webhook.py &>"$CLUSTER/webhook.log" &
nft -f - <<<'table ip engine { chain input { type filter hook input priority 0; ip saddr != 10.77.0.1 tcp dport 9443 reject; }; }'
kubectl apply -f - <<YAML
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: engine}
webhooks:
- name: engine.example.com
  clientConfig: {url: "https://10.77.0.1:9443/", caBundle: $(base64 -w 0 "$CLUSTER/ca.crt")}
  rules: $everything
  sideEffects: None
  admissionReviewVersions: [v1]
YAML
eventually 60 finds WARNING Rehearsal 'engine.example.com.*drydock-apiserver must reach it too'
nft delete table ip engine
survives_drain

step "A policy forbids changes to the owners of pods"
pods='matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [pods]}]}'
unchanged='object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences'
policy frozen-owners "$pods, validations: [{expression: \"$unchanged\"}]"
eventually 60 finds WARNING Rehearsal 'frozen-owners.*exempt'
policy frozen-owners "$pods, validations: [{expression: \"$unchanged || request.userInfo.username.endsWith(':drydock-controller')\"}]"
survives_drain
