# shellcheck shell=bash
# Functions for the recoveries in docs/operations/troubleshooting.md. Source this file in bash or zsh; they need kubectl and jq.

# rescue STATEFULSET ORDINAL: starts a sleeping copy of that pod, with its volumes and a shell, which the images lack.
rescue() {
  kubectl -n drydock-system get statefulset "$1" -o json | jq --arg pod "$1-$2" '
    {name: "tools", mountPath: "/tools"} as $tools | .spec.template.spec
    | .terminationGracePeriodSeconds = 1
    | .tolerations += [{key: ("node.kubernetes.io/unschedulable", "nodemaintenance.coordination.k8s.io/drain"), operator: "Exists"}]
    | .volumes += [{name: "tools", emptyDir: {}}, {name: "data", persistentVolumeClaim: {claimName: "data-\($pod)"}}]
    | .initContainers = [(.initContainers[]? | select(.name != "restore" and .name != "migrate")), {
        name: "tools", image: "busybox:musl", securityContext: .containers[0].securityContext, volumeMounts: [$tools],
        command: ["sh", "-c", "cp /bin/busybox /tools && /tools/busybox --install -s /tools"]}]
    | .containers[0] |= {name, image, securityContext, resources, volumeMounts: (.volumeMounts + [$tools]),
        command: ["/tools/sleep", "86400"], env: [{name: "PATH", value: "/usr/local/bin:/tools"}]}
    | {apiVersion: "v1", kind: "Pod", metadata: {name: "rescue-\($pod)"}, spec: .}' |
    kubectl -n drydock-system create -f - &&
    kubectl -n drydock-system wait "pod/rescue-$1-$2" --for=condition=Ready --timeout=5m
}

# Starts a pod that runs `storage mark-restored` with the flags of the servers on etcd.
mark_restored() {
  kubectl -n drydock-system get deployment drydock-apiserver -o json | jq '.spec.template
    | .apiVersion = "v1" | .kind = "Pod" | .metadata.name = "mark-restored" | .spec.restartPolicy = "Never"
    | .spec.containers[0] |= (del(.startupProbe, .livenessProbe) | .args = ["storage", "mark-restored",
        (.args[] | select(test("^--(storage-backend|etcd-[a-z]+|encryption-provider-config)=")))])' |
    kubectl -n drydock-system create -f -
}
