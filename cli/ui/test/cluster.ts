// The programs and objects of the browser test.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { dirname } from "node:path";
import { promisify } from "node:util";

const { DRYDOCK_BIN_DIR, KUBECTL, KUBECONFIG, PATH } = process.env;
assert(
  DRYDOCK_BIN_DIR && KUBECTL && KUBECONFIG,
  "run by tests/tests/cluster/plugin/ui.rs, which starts the cluster",
);
const env = { ...process.env, PATH: `${DRYDOCK_BIN_DIR}:${dirname(KUBECTL)}:${PATH}` };

export const PATIENCE_MS = 120_000;

export async function sh(line: string, input?: string) {
  const running = promisify(execFile)("sh", ["-c", line], { env, timeout: PATIENCE_MS });
  running.child.stdin?.end(input);
  return (await running).stdout.trim();
}

export function start(program: string, ...args: string[]) {
  const child = spawn(program, args, { env, stdio: ["ignore", "pipe", "inherit"] });
  process.on("exit", () => child.kill());
  return child;
}

async function firstOutput(child: ReturnType<typeof start>) {
  const [line] = await once(child.stdout, "data", { signal: AbortSignal.timeout(PATIENCE_MS) });
  return String(line).trim();
}

async function served(child: ReturnType<typeof start>) {
  return { url: await firstOutput(child), stop: () => child.kill("SIGINT") };
}

export const startUi = (...flags: string[]) => served(start("kubectl", "drydock", "ui", ...flags));

/** Starts the page without flags, as most users do. Its kubeconfig has the user `operator`, and goes through the relay. */
export async function startOperatorsUi(relay: Relay) {
  await sh('kubectl config rename-context "$(kubectl config current-context)" production');
  const config = JSON.parse(await sh("kubectl config view --raw --minify -o json"));
  config.clusters[0].cluster.server = relay.url;
  config.users[0].user.as = "operator";
  const path = `${KUBECONFIG}.operator`;
  writeFileSync(path, JSON.stringify(config), { mode: 0o600 });
  return served(start("env", `KUBECONFIG=${path}`, "kubectl", "drydock", "ui"));
}

export type Ui = Awaited<ReturnType<typeof startUi>>;
export type Relay = Awaited<ReturnType<typeof startRelay>>;

/** A connection to the test's API server that can be cut. */
export async function startRelay() {
  const { hostname, port } = new URL(
    await sh("kubectl config view -o 'jsonpath={.clusters[0].cluster.server}'"),
  );
  const sockets: Socket[] = [];
  let isUp = true;
  const server = createServer((client) => {
    if (!isUp) return void client.destroy();
    const upstream = connect(Number(port), hostname);
    client.on("error", () => upstream.destroy()).pipe(upstream);
    upstream.on("error", () => client.destroy()).pipe(client);
    sockets.push(client, upstream);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return {
    url: `https://127.0.0.1:${(server.address() as AddressInfo).port}`,
    setUp(up: boolean) {
      isUp = up;
      for (const socket of sockets.splice(0)) socket.destroy();
    },
  };
}

const containers = [{ name: "main", image: "main" }];

const node = (zone: string, index: number) => ({
  apiVersion: "v1",
  kind: "Node",
  metadata: {
    name: `worker-${zone}${String(index).padStart(2, "0")}`,
    labels: { "topology.kubernetes.io/zone": `eu-west-1${zone}`, pool: index <= 3 ? "old" : "new" },
  },
  status: { allocatable: { cpu: "8", memory: "32Gi", pods: "110" } },
});

const pod = (name: string, nodeName: string) => ({
  apiVersion: "v1",
  kind: "Pod",
  metadata: { name, labels: { app: name.split("-")[0] } },
  spec: { nodeName, containers },
});

const interceptor = (name: string, values: string[]) => ({
  apiVersion: "coordination.k8s.io/v1alpha3",
  kind: "EvictionInterceptor",
  metadata: { name },
  spec: {
    interceptorName: name,
    podSelector: { matchExpressions: [{ key: "app", operator: "In", values }] },
  },
});

const labels = { app: "postgres" };
const postgres = {
  apiVersion: "apps/v1",
  kind: "StatefulSet",
  metadata: { name: "postgres" },
  spec: {
    selector: { matchLabels: labels },
    template: { metadata: { labels }, spec: { containers, nodeSelector: { disk: "ssd" } } },
  },
};
/** Its replacement takes an hour to become available, so its surge lasts. */
const checkout = {
  apiVersion: "apps/v1",
  kind: "Deployment",
  metadata: { name: "checkout", annotations: { "evictionrequest.coordination.k8s.io/surge": "true" } },
  spec: {
    minReadySeconds: 3600,
    progressDeadlineSeconds: 7200,
    selector: { matchLabels: { app: "checkout" } },
    template: {
      metadata: { labels: { app: "checkout" } },
      spec: { containers, nodeSelector: { tier: "web" } },
    },
  },
};

/** Three zones of twelve nodes, a shop on the pool `old`, the example interceptor, and two users. */
export async function populate() {
  await sh(`set -e
    kubectl create clusterrolebinding operator --clusterrole=drydock-node-operator --user=operator
    kubectl create namespace shop
    kubectl label namespace shop bridged=yes
    kubectl create -n shop rolebinding developer --clusterrole=view --user=developer
    kubectl wait -n shop --timeout=2m --for=create serviceaccount/default`);
  const items = [
    ...[..."abc"].flatMap((zone) => Array.from({ length: 12 }, (_, index) => node(zone, index + 1))),
    interceptor("backup.example.com", ["postgres", "ledger"]),
    interceptor("rebalance.example.com", ["kafka"]),
    postgres,
    pod("web-0", "worker-a01"),
    checkout,
    pod("kafka-2", "worker-c02"),
    pod("redis-0", "worker-c03"),
  ];
  await sh("kubectl create -n shop -f -", JSON.stringify({ apiVersion: "v1", kind: "List", items }));
  await sh(`set -e
    kubectl label node worker-a03 disk=ssd
    kubectl label node worker-b03 tier=web
    kubectl wait -n shop --timeout=2m --for='jsonpath={.status.readyReplicas}=1' deployment/checkout
    kubectl label node worker-b04 tier=web
    kubectl create -n shop pdb postgres --selector=app=postgres --min-available=1
    kubectl create -n shop pdb redis --selector=app=redis --min-available=1
    kubectl wait -n shop --timeout=2m --for='jsonpath={.status.currentHealthy}=1' pdb --all
    kubectl label node worker-a04 disk=ssd`);
  start("backup-interceptor", "shop").stdout.resume();
}

/** A standalone server with five zones of a thousand nodes, more than kwok can keep ready on a small machine. Returns its flag. */
export async function startLargeCluster() {
  const directory = mkdtempSync(`${tmpdir()}/drydock-ui-`);
  const flag = `--kubeconfig=${directory}/kubeconfig`;
  start(
    "drydock-apiserver",
    "standalone",
    `--data-dir=${directory}/data`,
    `--write-kubeconfig=${directory}/kubeconfig`,
    "--bind-address=127.0.0.1",
    "--secure-port=0",
  ).stdout.resume();
  process.on("exit", () => rmSync(directory, { recursive: true, force: true, maxRetries: 3 }));
  await sh(`until test -s ${directory}/kubeconfig && kubectl ${flag} get --raw /readyz; do sleep 0.2; done`);
  const proxy = (await firstOutput(start("kubectl", "proxy", flag, "--port=0"))).split(" ").at(-1);
  const fill = async (zone: string) => {
    for (let index = 1; index <= 1000; index++) {
      const response = await fetch(`http://${proxy}/api/v1/nodes`, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify(node(zone, index)),
      });
      assert.equal(response.status, 201, await response.text());
    }
  };
  await Promise.all([..."abcde"].map(fill));
  return flag;
}

/** Has tests/tests/cluster/plugin/ui.rs cause a fault that kubectl cannot, and waits until it has. */
export async function cause(fault: "stop-kubelets" | "lose-store") {
  await sh(`kubectl create configmap ${fault} && kubectl wait configmap/${fault} --for=delete --timeout=2m`);
}

/** Pods of `shop` that no controller owns. */
export async function createPods(names: string[], nodeName: string) {
  const items = names.map((name) => pod(name, nodeName));
  await sh("kubectl create -n shop -f -", JSON.stringify({ apiVersion: "v1", kind: "List", items }));
}

/** A running pod of `shop` on this node, with the label `app`. */
export async function runPod(name: string, nodeName: string) {
  await sh(
    `kubectl create -n shop -f - && kubectl wait -n shop pod/${name} --for=condition=Ready`,
    JSON.stringify(pod(name, nodeName)),
  );
}

/** A hook for one pod of the app at a time, whose Job kwok leaves alone. */
export async function createJobHook(app: string) {
  const template = { spec: { restartPolicy: "Never", containers, schedulerName: "nobody" } };
  const items = [
    {
      apiVersion: "batch/v1",
      kind: "CronJob",
      metadata: { name: app },
      spec: { schedule: "@yearly", suspend: true, jobTemplate: { spec: { template } } },
    },
    {
      apiVersion: "coordination.k8s.io/v1alpha3",
      kind: "EvictionHook",
      metadata: { name: app },
      spec: { podSelector: { matchLabels: { app } }, job: { fromCronJob: app }, timeoutSeconds: 3600 },
    },
  ];
  await sh("kubectl create -n shop -f -", JSON.stringify({ apiVersion: "v1", kind: "List", items }));
  await sh(
    "kubectl create -n shop rolebinding jobs --clusterrole=drydock-job-runner --serviceaccount=drydock-system:drydock-controller",
  );
  await sh(`kubectl wait -n shop evictionhook/${app} --for=condition=Accepted`);
}

/** Writes a message as the interceptor of kafka-2. */
export async function report(message: string) {
  const uid = await sh("kubectl get -n shop pod kafka-2 -o 'jsonpath={.metadata.uid}'");
  const patch = JSON.stringify([{ op: "add", path: "/status/interceptors/0/message", value: message }]);
  await sh(
    `kubectl patch -n shop evictionrequests.coordination.k8s.io ${uid} --subresource=status --type=json -p "$(cat)"`,
    patch,
  );
}
