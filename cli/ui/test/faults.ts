// The page stays right when the browser goes back, when many things fail at once, and when the cluster does. The eviction bridge covers `shop`.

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
import { cause, createPods, type Relay, runPod, sh, start } from "./cluster";

const chip = (name: string) => region("Nodes").getByRole("button", { name });
const commands = () => details.locator(".command code").allTextContents();
const tiles = () => page.locator(".tile b").allTextContents();

async function close() {
  await page.keyboard.press("Escape");
  await details.waitFor({ state: "detached" });
}

async function thePanelFollowsTheUrl() {
  await link("worker-a01:").click();
  await link("worker-a02:").click();
  await search.fill("worker-a");
  await page.goBack();
  await shows(details, "Node worker-a01");
  await link("worker-a02:").click();
  await shows(details, "Node worker-a02");
  await close();
  await chip("Blocked").click();
  await page.goBack();
  await shows(details, "Node worker-a02");
  assert.equal(await chip("Blocked").getAttribute("aria-pressed"), "false");
  await close();
}

async function onAPhoneBackReturnsToThePlaceAndWordsStayWhole() {
  await page.setViewportSize({ width: 375, height: 700 });
  const tile = link("worker-c10:");
  await tile.scrollIntoViewIfNeeded();
  const place = await page.evaluate(() => scrollY);
  assert(place > 700);
  await tile.click();
  await search.waitFor({ state: "hidden" });
  await page.goBack();
  await isInSight(focused(tile));
  await page.waitForFunction((y) => scrollY === y, place);
  await region("Next upgrade").getByRole("button").click();
  await shows(region("Next upgrade"), "after opt-in");
  await screenshot("phone-check");
  await page.setViewportSize({ width: 1440, height: 864 });
}

async function aSurgeShowsOnlyTheTimeThatEndsIt() {
  const pod = await sh("kubectl get -n shop pods -l app=checkout -o 'jsonpath={.items[0].metadata.name}'");
  await sh("kubectl drydock drain worker-b03 --name surge --wait=false");
  await open(`pod/shop/${pod}`);
  await shows(details, /Last heartbeat.*times out in/);
  assert.equal((await details.innerText()).match(/\bin \d+[hm]/g)?.length, 1);
  await close();
  await sh("kubectl drydock cancel surge --wait");
}

async function eachFailedNodeHasItsOwnCommands() {
  const nodes = [5, 6, 7, 8, 9].map((index) => `worker-a0${index}`);
  await sh(`kubectl drydock rollout start ${nodes.join(" ")} --name bios --max-unavailable 5`);
  await sh(`kubectl wait nr/bios --timeout=2m --for='jsonpath={.status.counts.active}=5' &&
    kubectl annotate nodemaintenances -l noderollout.coordination.k8s.io/name=bios noderollout.coordination.k8s.io/failed=broken`);
  await shows(region("Rollouts"), "5\u00a0failed");
  for (const node of nodes) {
    await link(`${node}: Failed`).click();
    await shows(details, `Node ${node}`);
    const verbs = (await commands()).map((one) => one.match(/rollout (\w+ bios \S+)/)?.[1]);
    assert.deepEqual(verbs, [`retry bios ${node}`, `skip bios ${node}`]);
  }
}

async function aCopiedCommandStaysWithThePagesCluster() {
  const all = await page.locator(".command code").allTextContents();
  assert(all.length > (await commands()).length, "Check offers commands too");
  for (const command of all) assert(command.includes(" --context=production"), command);
  await details.locator(".command", { hasText: "skip" }).getByRole("button").click();
  await shows(details, "Copied");
  const copied = await page.evaluate(() => navigator.clipboard.readText());
  await sh(`set -e
    cp "$KUBECONFIG" "$HOME/switched"
    export KUBECONFIG="$HOME/switched"
    kubectl config set-context other --cluster=other
    kubectl config use-context other
    ${copied}`);
  await link("worker-a09: Drained · skipped").waitFor();
  await close();
  await sh("kubectl delete nr/bios");
}

async function aRolloutWaitsForItsWindowAndThenRuns() {
  // Never today, so that the window is closed at any time of day.
  const day = new Date(Date.now() + 3 * 86_400_000).toUTCString().slice(0, 3);
  await sh(
    `kubectl drydock rollout start worker-c11 --name eu-west-1c --until drained --window '${day} 10:00-14:00'`,
  );
  await link("worker-c11: Pending").click();
  await details.getByRole("link", { name: "eu-west-1c" }).click();
  await shows(details, /Blocked\(Window\).*Next window: .*, in \dd.*Wait: the rollout continues/);
  await sh(await details.locator(".command code", { hasText: "null" }).first().innerText());
  await shows(details, /Complete.*1 of 1 node done/);
  await close();
}

async function aFilterOnlyAddsMatches() {
  await sh(
    "kubectl drydock drain worker-a10 --name rack-1 && kubectl drydock drain worker-a11 --name rack-10",
  );
  await link("worker-a11: Drained").waitFor();
  // A complete rollout has the name of this zone.
  await search.fill("eu-west-1c");
  await link("worker-a01:").waitFor({ state: "detached" });
  assert.equal((await tiles()).length, 12);
  await search.fill("rack-1");
  await link("worker-a10:").waitFor();
  assert.deepEqual(await tiles(), ["worker-a10"]);
  await search.clear();
}

async function blockersBeyondTheReportedOnesAreNotLost() {
  await createPods(
    Array.from({ length: 22 }, (_, index) => `bare-${index}`),
    "worker-b01",
  );
  await createPods(["bare-x", "bare-y", "bare-z"], "worker-b02");
  await sh("kubectl drydock drain worker-b01 worker-b02 --name many --unmanaged-pods=block --wait=false");
  await shows(header, "at least 20 blockers");
  await shows(region("Blockers"), "There may be more");
  await link("worker-b02:").click();
  await shows(details, "shop/bare-z");
  const causes = details.getByRole("listitem").filter({ hasText: /Blocked.*No controller would recreate/ });
  assert.equal(await causes.count(), 3);
  await close();
  await sh("kubectl drydock cancel many --wait");
  await shows(region("Blockers"), "No eviction is blocked");
}

async function anAutoscalerDrainsANodeAndDeletesIt() {
  const drain = row("Other drains", "worker-c05");
  await runPod("cart-0", "worker-c05");
  await sh(`kubectl create -n shop pdb cart --selector=app=cart --min-available=1 &&
    kubectl taint node worker-c05 ToBeDeletedByClusterAutoscaler=$(date +%s):NoSchedule`);
  const eviction = JSON.stringify({
    apiVersion: "policy/v1",
    kind: "Eviction",
    metadata: { name: "cart-0" },
  });
  const evict = `echo '${eviction}' | kubectl create --raw /api/v1/namespaces/shop/pods/cart-0/eviction -f -`;
  const autoscaler = sh(`until ${evict}; do sleep 1; done`);
  await shows(drain, "Being drained by cluster-autoscaler · 1 pod left");
  await link("worker-c05: Blocked · 1 pod").waitFor();
  await sh("kubectl delete -n shop pdb cart");
  await autoscaler;
  await drain.filter({ hasNotText: /left|Being drained/ }).waitFor();
  await sh("kubectl delete node worker-c05");
  await drain.waitFor({ state: "detached" });
  await shows(region("Nodes"), "eu-west-1c 11 nodes");
}

async function aNodeIsBlockedThroughAnOutageUntilItsDrainerStops(relay: Relay) {
  const drain = start("kubectl", "drain", "worker-c03", "--force");
  const tile = link("worker-c03: Blocked · 1 pod");
  await tile.waitFor();
  relay.setUp(false);
  await shows(outage, "Disconnected");
  await shows(region("Blockers"), "were not read");
  // Every other poll of the plugin is more frequent than that of the report.
  for (const _ of [1, 2]) await page.waitForResponse((one) => one.url().endsWith("/report") && !one.ok());
  assert.equal(await tile.count(), 1);
  relay.setUp(true);
  await shows(header, "Live");
  drain.kill();
  await shows(row("Other drains", "worker-c03"), /Cordoned by kubectl · 1 pod left.*Last eviction attempt/);
  await link("worker-c03: Cordoned · 1 pod").waitFor();
  await screenshot("stopped");
  await sh("kubectl uncordon worker-c03");
}

async function aNodeThatIsNotReadyIsShownInEveryState() {
  await cause("stop-kubelets");
  await sh(
    `kubectl patch node worker-c07 --subresource=status -p '{"status":{"conditions":[{"type":"Ready","status":"False"}]}}'`,
  );
  await link("worker-c07: Not ready").waitFor();
  await sh("kubectl drydock drain worker-c07 --name repair --wait=false");
  await link("worker-c07: Drained · not ready").click();
  await shows(details, "Drained · not ready");
  await chip("Not ready").click();
  // Without their kubelets, the other nodes soon are not ready either.
  await page
    .locator(".tile")
    .filter({ hasNotText: /not ready/i })
    .first()
    .waitFor({ state: "detached" });
  assert((await tiles()).includes("worker-c07"));
  await chip("Not ready").click();
  await close();
}

async function aLostStoreIsAnnouncedEvenInAnOutage(relay: Relay) {
  await cause("lose-store");
  const loss = /came back without.*backup\.example\.com.*restore it first/;
  await shows(alert, loss);
  await shows(alert, /stay cordoned.*kubectl drydock release worker-/);
  await row("Maintenances", "repair").waitFor({ state: "detached" });
  await screenshot("lost");
  relay.setUp(false);
  await shows(outage, "Disconnected");
  for (const _ of [1, 2, 3]) await page.waitForResponse((one) => one.url().endsWith("/report") && !one.ok());
  assert.match((await alert.textContent()) ?? "", loss);
}

export async function itStaysRightThroughFaults(url: string, relay: Relay) {
  await sh(
    `kubectl create -n shop deployment search --image=search && kubectl rollout status -n shop deployment/search`,
  );
  await page.goto(url);
  await thePanelFollowsTheUrl();
  await onAPhoneBackReturnsToThePlaceAndWordsStayWhole();
  await sh("kubectl delete -n shop deployment/search");
  await aSurgeShowsOnlyTheTimeThatEndsIt();
  await eachFailedNodeHasItsOwnCommands();
  await aCopiedCommandStaysWithThePagesCluster();
  await aRolloutWaitsForItsWindowAndThenRuns();
  await aFilterOnlyAddsMatches();
  await blockersBeyondTheReportedOnesAreNotLost();
  await anAutoscalerDrainsANodeAndDeletesIt();
  await aNodeIsBlockedThroughAnOutageUntilItsDrainerStops(relay);
  await aNodeThatIsNotReadyIsShownInEveryState();
  await aLostStoreIsAnnouncedEvenInAnOutage(relay);
}
