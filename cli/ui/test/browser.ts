// Headless Chromium, and what the steps of the browser tests share. DRYDOCK_SCREENSHOTS names a directory for pictures of the steps.

import assert from "node:assert/strict";
import { chromium, type Locator } from "playwright-core";
import { PATIENCE_MS, sh } from "./cluster";

export const browser = await chromium.launch({
  executablePath: await sh("command -v chromium"),
  args: [
    "--disable-gpu",
    "--disable-quic",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  ],
});
export const page = await browser.newPage({
  viewport: { width: 1440, height: 864 },
  deviceScaleFactor: 1.5,
  permissions: ["clipboard-read", "clipboard-write"],
});
page.setDefaultTimeout(PATIENCE_MS);

export const faults: string[] = [];
page.on("pageerror", (error) => faults.push(error.message));
page.on(
  "console",
  (message) => /Content.Security.Policy|Trusted/.test(message.text()) && faults.push(message.text()),
);
page.on(
  "request",
  (request) => new URL(request.url()).hostname !== "127.0.0.1" && faults.push(request.url()),
);

export const region = (name: string) => page.getByRole("region", { name });
export const link = (name: string) => page.getByRole("link", { name });
export const details = page.getByRole("complementary");
export const header = page.getByRole("banner");
export const alert = page.getByRole("alert");
export const outage = alert.locator(".Disconnected");
export const shows = (where: Locator, text: string | RegExp) =>
  where.filter({ hasText: text }).first().waitFor();
export const focused = (what: Locator) => what.and(page.locator(":focus"));

export const search = page.getByRole("searchbox");
export const row = (card: string, text: string) =>
  region(card).getByRole("listitem").filter({ hasText: text });
export const open = (path: string) => page.evaluate((hash) => location.assign(hash), `#${path}`);

export async function isInSight(what: Locator) {
  const [box, window] = [await what.boundingBox(), page.viewportSize()];
  assert(
    box && window && box.y >= -1 && box.y + Math.min(box.height, 100) <= window.height,
    JSON.stringify(box),
  );
}

export async function tabTo(target: Locator) {
  await target.waitFor();
  for (let presses = 0; (await focused(target).count()) === 0; presses++) {
    assert(presses < 30, `Tab does not reach ${target}`);
    await page.keyboard.press("Tab");
  }
}

/** No card scrolls, no text is cut off, and no word of a command or of advice that fits into a line is broken. */
async function nothingIsClipped() {
  const clipped = await page.evaluate(() => {
    const all = (selector: string) => [...document.querySelectorAll<HTMLElement>(selector)];
    const overflows = (one: HTMLElement) =>
      one.scrollWidth > one.clientWidth + 1 || one.scrollHeight > one.clientHeight + 1;
    // No character is wider than 8 px.
    const fits = (word: HTMLElement) => word.textContent.length * 8 < (word.parentElement?.offsetWidth ?? 0);
    const isBroken = (word: HTMLElement) => fits(word) && word.offsetHeight > 30;
    return [
      ...all("main .card, .rows p, .member > .message").filter(overflows),
      ...all(".word").filter(isBroken),
    ].map((one) => one.textContent);
  });
  assert.deepEqual(clipped, []);
}

/** No run of letters that fits into a line continues in the next one. */
async function wordsStayWhole() {
  const broken = await page.evaluate(() => {
    const [texts, found] = [document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT), [] as string[]];
    for (let text = texts.nextNode(); text; text = texts.nextNode()) {
      for (const { 0: word, index } of text.textContent?.matchAll(/(?<!\S)[a-z]{2,24}(?=[.,:]?(\s|$))/gi) ??
        []) {
        const range = new Range();
        range.setStart(text, index);
        range.setEnd(text, index + word.length);
        if (range.getClientRects().length > 1) found.push(`${word} in ${text.textContent}`);
      }
    }
    return found;
  });
  assert.deepEqual(broken, []);
}

export async function screenshot(name: string) {
  await nothingIsClipped();
  await wordsStayWhole();
  const directory = process.env.DRYDOCK_SCREENSHOTS;
  if (!directory) return;
  for (const colorScheme of ["dark", "light"] as const) {
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: `${directory}/${name}-${colorScheme}.png` });
  }
}
