// Runs the browser test that the argument names, on a cluster of its own.

import assert from "node:assert/strict";
import { browser, faults, page } from "./browser";
import { populate, startOperatorsUi, startRelay, startUi } from "./cluster";
import { itFollowsADrain } from "./drain";
import { itStaysRightThroughFaults } from "./faults";
import { everyViewSaysTheSame } from "./views";

await populate();
const relay = await startRelay();
try {
  const steps = {
    drain: async () => itFollowsADrain(await startOperatorsUi(relay), relay),
    views: async () =>
      everyViewSaysTheSame((await startUi("--as=operator", `--server=${relay.url}`)).url, relay),
    faults: async () => itStaysRightThroughFaults((await startOperatorsUi(relay)).url, relay),
  }[process.argv[2] ?? ""];
  assert(steps, "the argument names no test");
  await steps();
  assert.deepEqual(faults, []);
} catch (error) {
  console.error(faults, await page.locator("body").innerText());
  throw error;
} finally {
  await browser.close();
}
console.log("done");
process.exit();
