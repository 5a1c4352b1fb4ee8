// Launches Chromium for tests and screenshots.
import { accessSync, constants } from "node:fs";
import { chromium } from "playwright-core";

/** @import { BrowserContext } from "playwright-core" */

/** Returns $CHROMIUM, or the first Chromium on the PATH. */
function program() {
  if (process.env.CHROMIUM) return process.env.CHROMIUM;
  const names = ["chromium", "chromium-browser", "google-chrome"];
  const places = (process.env.PATH ?? "").split(":").flatMap((folder) => names.map((name) => `${folder}/${name}`));
  const found = places.find((place) => {
    try {
      accessSync(place, constants.X_OK);
      return true;
    } catch {
      return false;
    }
  });
  if (!found) throw new Error("Chromium not found: install Debian's package chromium, or set CHROMIUM");
  return found;
}

export const launch = () => chromium.launch({ executablePath: program() });

/** Timeout for expected events, in ms. Only a failing test reaches it. */
const TIMEOUT_MS = Number(process.env.TIMEOUT_MS ?? 120_000);
/** CPU throttling factor. `SLOWER=10 npm test` finds tests that depend on a fast machine. */
const slower = Number(process.env.SLOWER ?? 1);

/** @param {BrowserContext} context */
export async function openPage(context) {
  const page = await context.newPage();
  page.setDefaultTimeout(TIMEOUT_MS);
  if (slower > 1) await (await context.newCDPSession(page)).send("Emulation.setCPUThrottlingRate", { rate: slower });
  return page;
}
