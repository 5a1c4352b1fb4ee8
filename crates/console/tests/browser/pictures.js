// npm run pictures FOLDER [SCENARIO...]: takes screenshots of every view at every size.
import { mkdirSync } from "node:fs";
import { launch } from "./browser.js";
import { startMock } from "./mock/server.js";

const [folder = "pictures", ...scenarios] = process.argv.slice(2);
const only = process.env.VIEWS?.split(",");
const sizes = (process.env.WIDTHS ?? "1440,1024,390").split(",").map(Number);
const schemes = /** @type {("light" | "dark")[]} */ ((process.env.SCHEMES ?? "light,dark").split(","));

/** @type {Record<string, string>} */
const VIEWS = {
  overview: "#/",
  events: "#/events",
  server: "#/servers/1",
  sessions: "#/sessions",
  lost: "#/sessions?show=lost",
  session: "#/sessions/0x10000003a0b0001",
  tree: "#/tree?path=/app/config",
  strange: "#/tree?path=/strange/%3Cscript%3Ealert(1)",
  lock: "#/tree?path=/locks/orders",
  vanished: "#/tree?path=/brokers/ids/1",
  load: "#/load",
  hot: "#/hot",
  tenants: "#/tenants",
  members: "#/members",
};

mkdirSync(folder, { recursive: true });
const browser = await launch();
for (const scenario of scenarios.length ? scenarios : ["storm"]) {
  const mock = await startMock(scenario);
  for (const colorScheme of schemes) {
    for (const width of sizes) {
      const context = await browser.newContext({
        colorScheme,
        viewport: { width, height: Number(process.env.HEIGHT ?? (width < 500 ? 844 : 900)) },
      });
      const page = await context.newPage();
      page.on("pageerror", (error) => console.error(`${scenario}: ${error.stack}`));
      page.on("console", (message) => message.type() === "error" && console.error(`${scenario}: ${message.text()}`));
      for (const [name, address] of Object.entries(VIEWS)) {
        if (only && !only.includes(name)) continue;
        await page.goto(mock.url + address);
        await page.reload({ waitUntil: "networkidle" });
        await page.screenshot({ path: `${folder}/${scenario}-${name}-${width}-${colorScheme}.png`, fullPage: process.env.FULL === "1" });
      }
      await context.close();
    }
  }
  await mock.stop();
}
await browser.close();
