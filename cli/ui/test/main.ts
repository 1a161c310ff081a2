// Runs the browser test that the argument names, on a cluster of its own.

import assert from "node:assert/strict";
import { browser, faults, page } from "./browser";
import { populate, startRelay, startUi } from "./cluster";
import { itFollowsADrain } from "./drain";
import { everyViewSaysTheSame } from "./views";

await populate();
const relay = await startRelay();
const ui = await startUi("--as=operator", `--server=${relay.url}`);
try {
  await (process.argv[2] === "views" ? everyViewSaysTheSame(ui.url, relay) : itFollowsADrain(ui, relay));
  assert.deepEqual(faults, []);
} catch (error) {
  console.error(faults, await page.locator("body").innerText());
  throw error;
} finally {
  await browser.close();
}
console.log("done");
process.exit();
