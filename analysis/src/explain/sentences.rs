//! The longer texts of the advice that `kubectl drydock explain` prints. A text that ends with a colon introduces a command, or a
//! change to make.

pub(super) const ASK_ABOUT_WEBHOOK: &str = "An admission webhook or policy rejects the eviction. Ask its owner, or \
    see its rules:";
pub(super) const EVICTION_IS_RETRIED: &str =
    "Drydock retries the eviction. If the eviction keeps failing, check kube-apiserver:";
pub(super) const NAMESPACE_IS_DELETED: &str =
    "The pod's namespace is being deleted, which also deletes the pod. See what that deletion waits for:";
pub(super) const SEE_FINALIZERS: &str =
    "List the finalizers, then find out why their controllers do not remove them:";
pub(super) const KUBELET_IS_STUCK: &str =
    "The kubelet cannot stop a container or unmount a volume. See the pod's events:";
pub(super) const NOT_DELETED: &str =
    "Kubernetes accepted the eviction, but did not delete the pod. See the pod's events:";
pub(super) const TAINT_DEAD_NODE: &str = "Only if the machine is powered off, mark the node as out of service, so \
    that Kubernetes deletes its pods and detaches their volumes. If the machine still runs, a pod can run twice and \
    corrupt its volume:";
pub(super) const REPAIR_INTERCEPTOR: &str =
    "Start or repair the program behind the active interceptor. See where that interceptor is declared:";
pub(super) const ASK_ABOUT_INTERCEPTOR: &str = "The active interceptor reports this reason, so ask the owner of its program. See where that interceptor is declared:";
pub(super) const CORRECT_ANNOTATION: &str = "Correct the annotation on the pod, and in its workload's template. Then check which interceptors Drydock finds:";
pub(super) const REPAIR_RULE: &str = "Repair the EvictionInterceptor rule. Drydock cannot tell whether the rule \
    applies to this pod, and so does not evict the pod. If you delete the rule, all pods that it selects can be \
    evicted without that interceptor. See the rules:";
pub(super) const ADD_CAPACITY: &str = "Make room for the replacement pod: add a node, return one to service, or raise \
    the quota. If the blocker's message quotes a policy, change that policy.";
pub(super) const ONLY_BY_DRAIN: &str = "Drydock evicts a DaemonSet's pod only in a drain of its node, after the other pods. A pod that tolerates the \
     drain taint is not evicted.";
pub(super) const COMPARE_CLOCKS: &str = "Synchronize the clocks of the machines that run drydock-apiserver and \
    drydock-controller: they differ by more than 10 s.";
pub(super) const REMOVE_OBSTRUCTION: &str = "Another EvictionRequest is in the way. Ask its owner to delete it. If \
    you remove its finalizer instead, you skip that owner's cleanup. See the requests:";
pub(super) const WRITE_IS_REJECTED: &str = "Remove the cause that the blocker's message names; Drydock retries the \
    write. If an admission webhook or policy rejects the write, find it:";
pub(super) const REQUEST_IS_REJECTED: &str = "Drydock cannot create the EvictionRequest for this pod. Look for the \
    admission webhook or policy that the blocker's message names:";
pub(super) const CORRECT_TEMPLATE: &str = "The workload recreates its pod on this node. Remove nodeName, or the toleration for cordoned nodes, from the \
     workload's pod template.";
pub(super) const AWAIT_LOAD_BALANCERS: &str =
    "Wait: the node counts as drained when spec.loadBalancers.delaySeconds has passed.";
pub(super) const ADD_CAPACITY_FOR_JOB: &str = "The pod of the hook's Job has not started. Make room for that pod, or correct the hook's CronJob. See the hooks' Jobs:";
pub(super) const AWAIT_HOOK_JOB: &str =
    "Wait: this pod runs a hook's Job, which ends at the latest when the hook times out. See the pod's log:";
pub(super) const JOB_WITHOUT_HOOK: &str = "The pod is labeled as the Job of a hook, but no hook that you can read \
    runs that Job, so the drain waits for the pod without a timeout. See the pod's log:";
pub(super) const AWAIT_CANCELLATION: &str =
    "Wait until the interceptor allows the cancellation, or the pod is gone. See the pod's interceptors:";
pub(super) const NOT_SKIPPED: &str = "Only this pod's hook or interceptor permits the loss of the pod or of its emptyDir data, so the \
    drain skips no step of this pod unless you first give that up.";
pub(super) const SKIP_INTERCEPTORS: &str = "Or skip replacements, hooks and other interceptors in the whole drain. \
    All waiting pods are then evicted without that preparation, which risks downtime or lost data. The undo command \
    does not bring those pods back. You need the role drydock-node-admin:";
pub(super) const IGNORE_TERMINATING: &str = "Or let the drain stop waiting for terminating pods whose grace period is \
    over. Those pods may still be running, and lose unsaved data when the node is shut down. You need the role \
    drydock-node-admin:";
pub(super) const AWAIT_OTHER_PODS: &str = "The pod leaves last on its node, to keep its workload's outage short. Wait \
    while the drain runs. If the drain has stopped, start it again: the pod is only evicted when the draining \
    program retries.";
pub(super) const AWAIT_CALLER: &str =
    "The pod stays on its node until the program that tried to evict it tries again.";
pub(super) const DRAIN_AGAIN: &str = "The pod no longer waits for other pods, but stays until the next eviction \
    attempt. Drain the node again, unless the drain is still running.";
pub(super) const EVICT_UNPREPARED: &str = "If that program has stopped, you can evict the pod yourself. That cannot be undone, and \
    a last replica is down until its replacement is ready:";
pub(super) const EVICT_BUSY: &str = "Or evict the pod now, and lose its unfinished work for good:";
