// The page says what the plugin says, keeps its state, and works in a narrow window. The eviction bridge covers `shop`.

import assert from "node:assert/strict";
import {
  alert,
  details,
  focused,
  header,
  isInSight,
  link,
  open,
  outage,
  page,
  region,
  row,
  screenshot,
  search,
  shows,
} from "./browser";
import { createJobHook, type Relay, runPod, sh, start, startUi } from "./cluster";

/** The list, the details and `explain` have the same words for the pod. */
async function allSay(pod: string, words: string) {
  const badge = new RegExp(`^${words}$`, "i");
  await row(words === "blocked" ? "Blockers" : "Evictions", pod).waitFor();
  if (words !== "blocked") await shows(row("Evictions", pod).locator(".badge"), badge);
  await open(`pod/${pod}`);
  await shows(details.locator(".badge"), badge);
  assert.match(await sh(`kubectl drydock explain ${pod}`), new RegExp(`^pod ${pod} .*: ${words}$`, "m"));
  await page.keyboard.press("Escape");
}

async function theClusterIsNamedAndTheLastSlashIsOptional(url: string) {
  await page.goto(url.slice(0, -1));
  const context = await sh("kubectl config current-context");
  await shows(header, `${context} --server=https://127.0.0.1`);
  await page.waitForFunction((name) => document.title.startsWith(`${name} `), context);
}

async function aDrainThroughTheBridgeWaitsAndIsBlocked() {
  // Without --force, kubectl cordons the node and then refuses its pod, which has no controller.
  await sh("! kubectl drain worker-c02");
  await shows(row("Other drains", "worker-c02"), "Cordoned by kubectl · 1 pod left");
  await shows(region("Blockers"), "Cordoned with pods left: 1 node.");
  const drains = ["c02", "c03"].map((node) => start("kubectl", "drain", `worker-${node}`, "--force"));
  await shows(row("Other drains", "worker-c02"), "Being drained by kubectl");
  await allSay("shop/kafka-2", "waiting");
  // The bridge lets this eviction pass, so no object says that the PDB rejects it.
  await allSay("shop/redis-0", "blocked");
  await link("worker-c03: Blocked").waitFor();
  assert.match(
    await sh("kubectl drydock status"),
    /c02 .*1 pod left, 1 waiting\..*\n.*c03 .*1 pod left, 1 blocked\./,
  );
  for (const drain of drains) drain.kill();
  await sh("kubectl uncordon worker-c02 worker-c03");
  await shows(region("Blockers"), "No eviction is blocked.");
}

async function anAutoscalersDrainIsShown() {
  await sh("kubectl taint node worker-c03 karpenter.sh/disrupted:NoSchedule");
  await shows(row("Other drains", "worker-c03"), /Being drained by karpenter · 1 pod left/);
  await link("worker-c03: Blocked").click();
  await shows(details, /shop\/redis-0\s*Blocked/);
  // Nothing that the page watches changes with the PDB.
  await sh("kubectl delete -n shop pdb redis");
  await shows(details, /shop\/redis-0\s*Eviction not requested/);
  await link("worker-c03: Draining").waitFor();
  await page.keyboard.press("Escape");
  await sh("kubectl taint node worker-c03 karpenter.sh/disrupted-");
}

async function aHooksJobAndItsSlotAreWaits() {
  await createJobHook("queue");
  await sh("kubectl drydock drain worker-b05 --name queues --unmanaged-pods=evict --wait=false");
  await shows(region("Evictions"), /Job/);
  const job = await sh(`until kubectl get -n shop pods -l job-name -o name | grep .; do sleep 0.2; done`);
  await sh(
    `kubectl patch -n shop ${job} --subresource=status --type=merge -p '{"status":{"phase":"Running"}}'`,
  );
  await shows(region("Evictions"), /slot/);
  await shows(region("Blockers"), "No eviction is blocked. In progress or waiting:");
  for (const pod of ["shop/queue-0", "shop/queue-1"]) await allSay(pod, "waiting");
  assert.match(await sh("kubectl drydock status"), /queues .* - \(shop\/queue-\d waiting: /);
  await screenshot("hook");
}

async function aPodIsTerminatingOnceItsPdbIsGone() {
  await sh(`set -e
    kubectl create -n shop pdb slow --selector=app=slow --min-available=1
    kubectl patch -n shop pod slow-0 --type=merge -p '{"metadata":{"finalizers":["example.com/keep"]}}'
    kubectl drydock drain worker-b07 --name slow --unmanaged-pods=evict --wait=false`);
  await allSay("shop/slow-0", "blocked");
  await open("pod/shop/slow-0");
  await sh("kubectl delete -n shop pdb slow");
  await shows(details.locator(".badge"), "Terminating");
  await shows(row("Evictions", "shop/slow-0"), "Terminating");
  assert.doesNotMatch(await page.locator("body").innerText(), /Could not evict/);
  await sh(`kubectl patch -n shop pod slow-0 --type=merge -p '{"metadata":{"finalizers":null}}'`);
  await page.keyboard.press("Escape");
}

async function aFailedNodeAndADeletedOneHaveRemedies() {
  await sh("kubectl drydock rollout start worker-a08 --name bios --exec 'exit 3'; test $? = 9");
  await link("worker-a08: Failed").click();
  await shows(details, /exit status: 3.*kubectl drydock rollout retry bios worker-a08/);
  await sh("kubectl drydock drain worker-a09 --name retired && kubectl delete node worker-a09");
  await row("Blockers", "NoNodeSelected").getByRole("link", { name: "retired" }).click();
  await shows(details, /a node that is gone \(worker-a09\).*kubectl drydock complete retired/);
  await open("node/worker-a09");
  await shows(details, /Node worker-a09.*a node that is gone.*kubectl drydock complete retired/s);
  await page.keyboard.press("Escape");
}

async function theFilterIsInTheUrlAndShowsTheNodesOfARollout() {
  const chip = region("Nodes").getByRole("button", { name: "Drained" });
  await search.fill("bio");
  await link("worker-a01:").waitFor({ state: "detached" });
  await link("worker-a08: Failed").click();
  await page.keyboard.press("Escape");
  await chip.click();
  await page.reload();
  assert.deepEqual([await search.inputValue(), await chip.getAttribute("aria-pressed")], ["bio", "true"]);
  await search.fill("none");
  await page.setViewportSize({ width: 1440, height: 400 });
  await region("Rollouts").getByRole("button", { name: "Show its nodes" }).click();
  await shows(region("Nodes"), "eu-west-1a 1 node");
  await isInSight(link("worker-a08: Failed"));
  assert.equal(await chip.getAttribute("aria-pressed"), "false");
  await search.clear();
}

async function everyKeyActsOnWhatIsVisible() {
  await link("worker-a01:").click();
  await page.keyboard.type("/a0");
  await page.keyboard.press("Escape");
  await details.waitFor({ state: "detached" });
  assert.equal(await focused(search).inputValue(), "a0");
  await page.setViewportSize({ width: 800, height: 600 });
  for (const [key, target] of [
    ["Escape", link("worker-a01:")],
    ["/", search],
  ] as const) {
    await link("worker-a01:").click();
    await search.waitFor({ state: "hidden" });
    await isInSight(details);
    await page.keyboard.press(key);
    await details.waitFor({ state: "detached" });
    await isInSight(focused(target));
  }
  await search.clear();
  const check = region("Next upgrade").getByRole("button");
  await check.press("Enter");
  await shows(region("Next upgrade"), /Checked \d+s ago/);
  await focused(check).waitFor();
}

async function pastDrainsAreReadableOnAPhone() {
  await page.setViewportSize({ width: 375, height: 700 });
  const cause = region("Past drains").locator(".cause").first();
  assert(((await cause.boundingBox())?.width ?? 0) > 250);
  await cause.scrollIntoViewIfNeeded();
  await screenshot("phone");
}

async function anOutageKeepsTheLastData(relay: Relay) {
  await open("pod/shop/queue-0");
  await shows(details, "Timeline");
  relay.setUp(false);
  await shows(outage, "Disconnected");
  for (const width of [375, 1440]) {
    await page.setViewportSize({ width, height: 500 });
    await page.evaluate(() => scrollTo(0, 1e6));
    await isInSight(outage);
    await details.getByRole("heading", { name: "Timeline" }).scrollIntoViewIfNeeded();
    await isInSight(details.getByRole("heading", { name: "Timeline" }));
  }
  await page.waitForResponse((response) => response.url().endsWith("/report") && !response.ok());
  await shows(region("Past drains"), /shop\/slow-0.*Read .* ago/);
  await shows(details, "Timeline");
  await screenshot("stale");
  relay.setUp(true);
}

async function aUserWhoMayReadSomeKindsGetsNoAllClear() {
  await sh(`set -e
    kubectl drydock cancel retired && kubectl cordon worker-a01
    kubectl create clusterrole some --verb=get,list,watch --resource=nodes,nodemaintenances.coordination.k8s.io,evictionrequests.coordination.k8s.io
    kubectl create clusterrolebinding some --clusterrole=some --user=some`);
  await page.goto((await startUi("--as=some")).url);
  await shows(alert, "no permission to watch noderollouts.");
  await shows(region("Blockers"), /No eviction is known to be blocked.*were not read/);
  await row("Evictions", "shop/queue-0").getByRole("link").click();
  await shows(details, "forbidden");
  await shows(region("Past drains"), /forbidden|permission/);
}

export async function everyViewSaysTheSame(url: string, relay: Relay) {
  await Promise.all([
    runPod("queue-0", "worker-b05"),
    runPod("queue-1", "worker-b05"),
    runPod("slow-0", "worker-b07"),
  ]);
  await theClusterIsNamedAndTheLastSlashIsOptional(url);
  await aDrainThroughTheBridgeWaitsAndIsBlocked();
  await anAutoscalersDrainIsShown();
  await aHooksJobAndItsSlotAreWaits();
  await aPodIsTerminatingOnceItsPdbIsGone();
  await aFailedNodeAndADeletedOneHaveRemedies();
  await theFilterIsInTheUrlAndShowsTheNodesOfARollout();
  await everyKeyActsOnWhatIsVisible();
  await pastDrainsAreReadableOnAPhone();
  await anOutageKeepsTheLastData(relay);
  await aUserWhoMayReadSomeKindsGetsNoAllClear();
}
