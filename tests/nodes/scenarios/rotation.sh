# shellcheck shell=bash
# Certificates and their CA are replaced under load, after an installation by `helm template`.
source tests/nodes/steps.sh

kubectl create namespace drydock-system
helm template drydock deploy/chart -n drydock-system --set-json 'controller.extraArgs=["--authorization-always-allow-paths=/livez,/readyz,/metrics"]' \
  --set bridge.mode=all,certificates.lifetime=60s,certificates.caLifetime=120s | kubectl apply -f -
system wait --for=condition=Available deployment --all --timeout=5m
server=$(system get pod drydock-apiserver-0 -o 'jsonpath={.status.podIP}')
name=drydock-apiserver.drydock-system.svc

as_admin() { request --cacert "$CLUSTER/ca.crt" --cert "$CLUSTER/admin.crt" --key "$CLUSTER/admin.key" "https://10.77.0.1:6443$1"; }
ca_bundle() { as_admin /apis/apiregistration.k8s.io/v1/apiservices/v1alpha3.coordination.k8s.io | jq -r '.spec.caBundle | @base64d'; }
# The aggregator keeps its connections, so each round also makes a new one, verified with the published bundle.
round() {
  as_admin /apis/coordination.k8s.io/v1alpha3/nodemaintenances && ca_bundle >"$CLUSTER/bundle.crt" \
    && request --cacert "$CLUSTER/bundle.crt" --resolve "$name:8443:$server" "https://$name:8443/livez"
}
# A line from the signature of the first CA.
first=$(ca_bundle | grep -B2 -m1 'END CERTIFICATE' | sed -n 1p)
first_ca_is_gone() { bundle=$(ca_bundle) && [[ $bundle == *CERTIFICATE* && $bundle != *"$first"* ]]; }

step "Load, until the first CA is no longer trusted"
start_load round
eventually 300 first_ca_is_gone

step "The bridge and the controller still work, and nothing was restarted"
start_pod intercepted n1
kubectl annotate pod intercepted evictionrequest.coordination.k8s.io/interceptors=backup.example.com
# The webhook fails open: with a certificate that is not trusted the pod would be evicted.
mentions backup.example.com fails kubectl create --raw /api/v1/namespaces/default/pods/intercepted/eviction -f - \
  <<<'{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "intercepted"}}'
eventually 60 prints backup.example.com kubectl get er -o 'jsonpath={.items[0].status.activeInterceptors[0]}'
no_request_failed
mentions '^[0 ]+$' system get pods -o 'jsonpath={.items[*].status.containerStatuses[*].restartCount}'

step "The controller trusts the new CA when it has to connect again"
system delete pod drydock-apiserver-0
eventually 120 is_available
controller=$(system get pods -l app.kubernetes.io/name=drydock-controller -o 'jsonpath={.items[0].status.podIP}')
eventually 60 mentions 'drydock_controller_aggregator_fallback 0' request --insecure "https://$controller:10258/metrics"
