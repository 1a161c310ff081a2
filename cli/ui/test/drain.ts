// Follows a drain and a rollout.

import assert from "node:assert/strict";
import {
  alert,
  details,
  focused,
  header,
  link,
  outage,
  page,
  region,
  screenshot,
  shows,
  tabTo,
} from "./browser";
import { type Relay, report, sh, startLargeCluster, startUi, type Ui } from "./cluster";

async function aDrainAppearsLive() {
  await shows(header, "Nothing is being drained");
  await shows(region("Nodes"), "eu-west-1c 12 nodes");
  await screenshot("idle");
  await region("Next upgrade").getByRole("button", { name: "Check" }).click();
  await shows(
    region("Next upgrade"),
    /workloads that block a drain.*Workloads that block the upgrade.*\(PDB postgres\)/,
  );
  await screenshot("check");
  await page.reload();
  await sh("kubectl drydock drain worker-a11 worker-a12 --name rack-7 --reason 'Replace a switch'");
  await sh(
    "kubectl drydock drain -l pool=old --name kernel-upgrade --reason 'Upgrade the old pool to Linux 6.12' --unmanaged-pods=evict --wait=false",
  );
  await shows(region("Evictions"), "rebalance.example.com");
  await report("Moving partition leaders: 41 of 64.");
  await shows(region("Evictions"), "41 of 64");
  await shows(region("Evictions"), /shop\/checkout.*replacement/);
  await link("shop/postgres-0").click();
  await shows(details, /backup.example.com\s*active for.*Waiting for the backup/);
  await sh("kubectl annotate -n shop pod postgres-0 example.com/backup=done");
  await shows(details, /backup.example.com\s*done.*rejected/);
  await shows(region("Blockers"), "shop/postgres-0");
  for (const tile of ["a03: Blocked", "b03: Draining", "b11: Ready"]) await link(tile).waitFor();
  assert.doesNotMatch(await details.innerText(), /imperative-eviction/);
  await screenshot("drain");
  // After the picture, from which a fourth card would push the nodes.
  await sh("kubectl cordon worker-b10");
  await link("b10: Cordoned").waitFor();
  await details.getByRole("button", { name: "Close" }).click();
}

async function markupStaysText() {
  const markup = "<script>alert(1)</script><img src=x onerror=alert(2)>";
  await sh(`kubectl patch nodemaintenance kernel-upgrade --type=merge -p '{"spec":{"reason":"${markup}"}}'`);
  await report(markup);
  await shows(region("Maintenances"), markup);
  await shows(region("Evictions"), markup);
  await link("shop/kafka-2").click();
  await shows(details, `kernel-upgrade: ${markup}`);
  await shows(details.getByRole("blockquote"), markup);
  assert.equal(await page.locator("body script, img[onerror]").count(), 0);
  await screenshot("markup");
}

async function missingPermissionsAreNamed() {
  await page.goto(`${(await startUi("--as=nobody")).url}#pod/shop/kafka-2`);
  await shows(alert, "no permission to watch nodes, nodemaintenances, evictionrequests, noderollouts.");
  await shows(region("Blockers"), "missing permission");
  await shows(details, "forbidden");
  assert.doesNotMatch(await header.innerText(), /Nothing|Live/);
  await page.goto((await startUi("--as=developer", "--namespace=shop")).url);
  await shows(alert, "no permission to watch nodes, nodemaintenances, noderollouts.");
  await link("shop/postgres-0").click();
  await shows(details, "kubectl --context=production --as=developer get pdb postgres");
  await screenshot("forbidden");
}

async function theKeyboardReachesACommandThatUnblocks() {
  await tabTo(link("worker-a01:"));
  for (const key of ["End", "Home", "ArrowRight", "ArrowRight", "Enter"]) await page.keyboard.press(key);
  await tabTo(details.getByRole("link", { name: "shop/postgres-0" }));
  await screenshot("node");
  await page.keyboard.press("Enter");
  await tabTo(details.locator(".command", { hasText: "patch pdb" }).first().getByRole("button"));
  await page.keyboard.press("Enter");
  await shows(details, "Copied");
  // The page's user may not change the PDB, so the administrator runs the command.
  const command = await page.evaluate(() => navigator.clipboard.readText());
  assert((await sh("kubectl drydock explain shop/postgres-0 --context=production")).includes(command));
  await page.keyboard.press("Escape");
  await focused(link("worker-a03:")).waitFor();
  await page.keyboard.type("/kernel-upgrade");
  await shows(region("Nodes"), "eu-west-1c 3 nodes");
  await sh(command);
  await link("shop/postgres-0").waitFor({ state: "detached" });
  await page.getByRole("searchbox").clear();
}

async function itCatchesUpAfterAnOutage(relay: Relay) {
  relay.setUp(false);
  await shows(outage, /Disconnected.*the cluster cannot be reached/);
  await link("worker-c03: Blocked").waitFor();
  await screenshot("disconnected");
  await sh("kubectl delete -n shop deployment/checkout pod/kafka-2 pod/redis-0");
  relay.setUp(true);
  await shows(header, "Live");
  await shows(region("Maintenances"), "9 of 9 nodes drained");
  await shows(region("Blockers"), "No eviction is blocked");
  await link("worker-a03: Drained").waitFor();
  await sh("kubectl drydock complete kernel-upgrade");
  await link("worker-a03: Ready").waitFor();
}

async function aRolloutShowsItsPhasesAndWhyItWaits(ui: Ui) {
  const markup = "<script>alert(3)</script>";
  const rollouts = region("Rollouts");
  await page.setViewportSize({ width: 1440, height: 1060 });
  await sh("kubectl drydock cancel kernel-upgrade rack-7 --wait && kubectl uncordon worker-b10");
  // Never today, so that the window is closed at any time of day.
  const day = new Date(Date.now() + 3 * 86_400_000).toUTCString().slice(0, 3);
  await sh(`kubectl drydock rollout start worker-c11 worker-c12 --name firmware --reason 'Update the firmware' \\
    --window '${day} 22:00-04:00'`);
  await shows(rollouts, new RegExp(`firmware\\s*Blocked\\(Window\\).*Next window: ${day}`));
  await shows(region("Blockers"), "Blocked or paused: 1 rollout");
  await sh(`kubectl drydock rollout start -l pool=old --name kernel --unmanaged-pods=evict --reason 'Upgrade the old pool to Linux 6.12' \\
    --topology-key topology.kubernetes.io/zone --exec 'test $NODE != worker-b01' --skip-node worker-a02; test $? = 9`);
  await shows(rollouts, /kernel\s*Failed.*worker-b01\s*Failed.*exit status: 1/);
  await link("kernel").first().click();
  await shows(details, "kubectl drydock rollout retry kernel worker-b01");
  await screenshot("rollout-stopped");
  await sh("kubectl drydock rollout start -l pool=old --name kernel --max-failed 1 --max-unavailable 2");
  for (const tile of [
    "a01: Done",
    "a02: Skipped",
    "b01: Failed",
    "b02: Acting",
    "c01: Pending",
    "a04: Ready",
  ])
    await link(tile).waitFor();
  await screenshot("rollout");

  await sh(`kubectl annotate nodemaintenances -l noderollout.coordination.k8s.io/name=kernel --overwrite \\
    'noderollout.coordination.k8s.io/failed=${markup}'`);
  await sh(`kubectl drydock rollout start worker-c10 --name markup --paused --reason '${markup}'`);
  await shows(rollouts, /markup\s*Paused\s*<script>/);
  await shows(details, markup);
  assert.equal(await page.locator("body script").count(), 0);
  await page.keyboard.press("Escape");
  await rollouts.getByRole("button", { name: "Show its nodes" }).first().click();
  await shows(region("Nodes"), "eu-west-1a 3 nodes");

  await sh(`kubectl create clusterrole nodes --verb=list,watch --resource=nodes &&
    kubectl create clusterrolebinding nodes --clusterrole=nodes --user=nodes`);
  await page.goto((await startUi("--as=nodes")).url);
  await shows(alert, /no permission to watch .*noderollouts/);
  await link("worker-b01: Drained").waitFor();
  await page.goto(ui.url);
  await shows(header, "3 rollouts");

  await sh(
    "kubectl drydock rollout start worker-c09 --name repairs --when reboot-required --until completed",
  );
  await page.evaluate(() => location.assign("#rollout/repairs"));
  await shows(details, "Waits for the trigger reboot-required");
  await sh(`kubectl label node worker-c09 nodemaintenance.coordination.k8s.io/reboot-required=true &&
    kubectl wait nr/repairs --for='jsonpath={.status.nodes[0].phase}=Acting' &&
    kubectl drydock complete nm/$(kubectl get nr/repairs -o 'jsonpath={.status.nodes[0].maintenance}')`);
  await shows(details, /0 of 1 node done.*Still triggered after the action: worker-c09/);
  await page.keyboard.press("Escape");
  await sh("kubectl delete nr/repairs");
}

async function anotherProgramsDrainIsShownAndReported() {
  const markup = "<img src=x onerror=alert(4)>";
  const owner = { apiVersion: "example.com/v1", kind: "App", name: markup, uid: "app", controller: true };
  const pod = { metadata: { ownerReferences: [owner] }, spec: { nodeSelector: { app: "last" } } };
  await sh("kubectl label node worker-b12 app=last");
  await sh(`kubectl run -n shop last --image=app --overrides='${JSON.stringify(pod)}' &&
    kubectl wait -n shop pod/last --for=condition=Ready && kubectl drain worker-b12 --force --ignore-daemonsets`);
  await shows(region("Other drains"), /worker-b12.*by kubectl/);
  await shows(region("Past drains"), `shop/${markup}still downworker-b12`);
  assert.equal(await page.locator("img[onerror]").count(), 0);
  await region("Past drains").scrollIntoViewIfNeeded();
  await screenshot("report");
}

async function theBarOfOneNodeCountsItsPods() {
  await sh(`set -e
    for app in ledger cart; do
      kubectl run -n shop $app --image=app -l app=$app --overrides='{"spec":{"nodeName":"worker-b09"}}'
      kubectl wait -n shop pod/$app --for=condition=Ready
    done
    kubectl drydock drain worker-b09 --name half --unmanaged-pods=evict --wait=false`);
  const row = region("Maintenances").getByRole("listitem").filter({ hasText: "half" });
  await row.locator('progress[value="0.5"]').waitFor();
}

async function aNodeWhoseMaintenanceHasVanishedIsNamed() {
  const gone = { maintenances: [{ name: "gone", uid: "gone", stage: "Cordon" }] };
  await sh(`kubectl cordon worker-c08 &&
    kubectl annotate node worker-c08 'nodemaintenance.coordination.k8s.io/status=${JSON.stringify(gone)}'`);
  await shows(alert, /stay cordoned.*worker-c08.*release worker-c08/);
}

/** Prints how long a step took. Speed is not asserted. */
async function timed(step: string, run: () => Promise<unknown>) {
  const start = performance.now();
  await run();
  console.error(`5,000 nodes, ${step}: ${Math.round(performance.now() - start)} ms`);
}

async function fiveThousandNodesStayUsable() {
  const flag = await startLargeCluster();
  const { url } = await startUi(flag);
  // Selectors by role take seconds among so many links.
  const tile = (label: string) => page.locator(`a[title^="${label}"]`);
  await timed("first view", async () => {
    await page.goto(url);
    await tile("worker-e1000:").waitFor();
  });
  assert.equal(await page.locator(".grid a").count(), 5000);
  await sh(`kubectl ${flag} cordon worker-c500`);
  await timed("a cordon", () => tile("worker-c500: Cordoned").waitFor());
  await screenshot("large");
  await timed("filter", async () => {
    await page.locator("#search").fill("worker-c500");
    await tile("worker-a01:").waitFor({ state: "detached" });
  });
  assert.equal(await page.locator(".grid a").count(), 1);
}

export async function itFollowsADrain(ui: Ui, relay: Relay) {
  await page.goto(ui.url);
  await aDrainAppearsLive();
  await markupStaysText();
  await missingPermissionsAreNamed();
  await page.goto(ui.url);
  await theKeyboardReachesACommandThatUnblocks();
  await itCatchesUpAfterAnOutage(relay);
  await aRolloutShowsItsPhasesAndWhyItWaits(ui);
  await anotherProgramsDrainIsShownAndReported();
  await theBarOfOneNodeCountsItsPods();
  await aNodeWhoseMaintenanceHasVanishedIsNamed();
  ui.stop();
  await shows(outage, "kubectl drydock ui does not respond");
  await fiveThousandNodesStayUsable();
}
