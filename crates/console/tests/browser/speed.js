// node speed.js URL PID SECONDS: measures each view's load time and the server CPU cost of open consoles. Prints JSON.
// Run by benches/console.
import { readFileSync } from "node:fs";
import { launch, openPage } from "./browser.js";

/** @import { Browser } from "playwright-core" */

const [url = "", pid = "", seconds = "10"] = process.argv.slice(2);
const ROUNDS = 7;
const CONSOLES = 10;
/** Linux counts processor time in hundredths of a second. */
const TICKS_PER_SECOND = 100;

/** @type {Record<string, string>} Loading only the icon gives the browser's baseline. */
const VIEWS = {
  "The icon alone": "icon.svg",
  Overview: "#/",
  Events: "#/events",
  Sessions: "#/sessions",
  Tree: "#/tree?path=/",
  "Hot spots": "#/hot",
  Members: "#/members",
};

/**
 * Returns the milliseconds from navigation until the view has rendered, with an empty browser cache.
 * @param {Browser} browser
 * @param {string} view
 */
async function timeOf(browser, view) {
  const context = await browser.newContext();
  const page = await openPage(context);
  await page.goto(url + view, { waitUntil: "commit" });
  const ms = await page.evaluate(
    () =>
      new Promise((resolve) => {
        const poll = () => {
          const isIcon = document.documentElement.localName === "svg";
          const isRendered = isIcon || (document.querySelector("main h1, main h2") && !document.querySelector("main .waiting"));
          if (isRendered) resolve(performance.now());
          else setTimeout(poll, 1);
        };
        poll();
      }),
  );
  await context.close();
  return Number(ms);
}

/** Returns the server's CPU time in seconds. */
function cpuSeconds() {
  // The process name may contain spaces.
  const fields = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1]?.split(" ") ?? [];
  return (Number(fields[11]) + Number(fields[12])) / TICKS_PER_SECOND;
}

/** Measures the server's CPU usage, as a fraction of one core. */
async function load() {
  const [before, began] = [cpuSeconds(), performance.now()];
  await new Promise((resolve) => setTimeout(resolve, Number(seconds) * 1_000));
  return (cpuSeconds() - before) / ((performance.now() - began) / 1_000);
}

const browser = await launch();
/** @type {Record<string, number>} */
const views = {};
for (const [name, view] of Object.entries(VIEWS)) {
  const times = [];
  for (let round = 0; round < ROUNDS; round += 1) times.push(await timeOf(browser, view));
  views[name] = times.sort((a, b) => a - b)[Math.floor(ROUNDS / 2)] ?? 0;
}
const idle = await load();
for (let number = 0; number < CONSOLES; number += 1) {
  const page = await openPage(await browser.newContext());
  await page.goto(url, { waitUntil: "load" });
}
const open = await load();
await browser.close();
console.log(JSON.stringify({ views, consoles: CONSOLES, cores: open - idle }));
