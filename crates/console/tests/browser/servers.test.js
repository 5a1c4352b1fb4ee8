// Browser tests against real servers, with expiring sessions and killed servers. $OSTLER is the path of the binary.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { launch, openPage } from "./browser.js";
import { openSilentSession, startEnsemble } from "./ensemble.js";

/** @import { Browser, Page } from "playwright-core" */

const program = process.env.OSTLER;
const skip = program ? false : "OSTLER is not set";
const SESSIONS = 30;
/** Timeout of the sessions that should expire, in ms. On a busy machine, a server has a third of it to accept a client. */
const SHORT = 6_000;
/** Settings that keep occasional one-second stalls of the machine from causing an election or a warning. */
const TOLERANT_SETTINGS = ["ostler.electionTicks=20", "fsync.warningthresholdms=600000"];

/** @type {Browser | undefined} */
let browser;
/** @type {Awaited<ReturnType<typeof startEnsemble>> | undefined} */
let ensemble;
/** @type {Page} */
let page;
/** @type {string[]} */
const errors = [];

before(async () => {
  if (!program) return;
  ensemble = await startEnsemble(program, TOLERANT_SETTINGS);
  browser = await launch();
  page = await openPage(await browser.newContext());
  page.on("pageerror", (error) => errors.push(String(error)));
  page.on("dialog", (dialog) => errors.push(`a dialog: ${dialog.message()}`));
  // The root URL of the admin port redirects to the console.
  await page.goto(server(1).admin_url);
});
after(async () => {
  await browser?.close();
  await ensemble?.stop();
});

/** @param {number} id */
function server(id) {
  const found = ensemble?.servers.find((one) => one.id === id);
  assert.ok(found, `ostler dev did not report server ${id}`);
  return found;
}

test("three serving servers are reported as healthy", { skip }, async () => {
  await page.getByRole("heading", { level: 1, name: "Healthy: 3 of 3 servers are up" }).waitFor();
  await page.locator(".ensemble .node.leader").waitFor();
  assert.deepEqual(errors, []);
});

test("expired sessions are shown with their count, cause and ids", { skip }, async () => {
  const sessions = await Promise.all(Array.from({ length: SESSIONS }, () => openSilentSession(server(2).client_address, SHORT)));
  // There may be extra sessions, whose clients never received the connect response.
  await page.waitForFunction((least) => {
    const headings = [...document.querySelectorAll("h2")].map(({ textContent }) => textContent ?? "");
    return headings.some((text) => text.includes("sessions lost in the last 24 hours") && parseInt(text, 10) >= least);
  }, SESSIONS);
  const event = page.locator(".events li").first();
  // On a very busy machine the diagnosis may be a server stall instead.
  await event.locator(".example", { hasText: /stopped sending heartbeats: its connection to server 2 stayed open|stalled for/ }).waitFor();
  await event.getByRole("link", { name: /\d+ sessions/ }).click();
  await page
    .getByRole("status")
    .filter({ hasText: /\d+ sessions/ })
    .waitFor();
  const search = page.getByRole("searchbox", { name: "Open a session by its id" });
  await search.fill(sessions[0]?.id ?? "");
  await search.press("Enter");
  await page.getByRole("strong").filter({ hasText: "Expired: " }).waitFor();
  for (const { close } of sessions) close();
  assert.deepEqual(errors, []);
});

test("a znode whose name is a script is created, shown, changed and deleted", { skip }, async () => {
  await page.getByRole("link", { name: "Tree" }).click();
  await page.getByRole("button", { name: "New child" }).click();
  await page.getByRole("textbox", { name: "Name" }).fill("<script>alert(1)");
  await page.getByRole("textbox", { name: "Data" }).fill('{"a":[1]}');
  await page.getByRole("button", { name: "Create" }).click();
  await page.getByRole("treeitem", { name: "<script>alert(1)", selected: true }).waitFor();
  await page.locator("pre.data", { hasText: '"a": [' }).waitFor();
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByRole("dialog").getByRole("textbox").fill("<b>text</b>");
  await page.getByRole("button", { name: "Save" }).click();
  await page.locator("pre.data", { hasText: "<b>text</b>" }).waitFor();
  await page.getByRole("button", { name: "Delete…" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete", exact: true }).click();
  await page.getByRole("treeitem", { name: "<script>alert(1)" }).waitFor({ state: "detached" });
  assert.deepEqual(errors, []);
});

test("hot spots and members are shown, and the super user may change the members", { skip }, async () => {
  await page.getByRole("link", { name: "Hot spots" }).click();
  await page.getByRole("heading", { name: "Largest subtrees" }).waitFor();
  await page.getByRole("link", { name: "Members" }).click();
  await page.getByText("3 participants: quorum is 2, so the ensemble tolerates 1 failure.").waitFor();
  await page.getByText("changing the membership needs the super user or write access to /zookeeper/config").waitFor();
  const [user = "", password = ""] = readFileSync(`${ensemble?.dir}/super.txt`, "utf8").trim().split(":");
  await page.getByRole("button", { name: "Log in" }).click();
  await page.getByLabel("User").fill(user);
  await page.getByLabel("Password").fill(password);
  await page.getByRole("dialog").getByRole("button", { name: "Log in" }).click();
  await page.getByTitle("Logged in as super").waitFor();
  await page.getByRole("button", { name: "Remove server 3" }).waitFor();
  assert.deepEqual(errors, []);
});

test("a server is killed, then the one that serves the console", { skip }, async () => {
  await page.getByRole("link", { name: "Overview" }).click();
  process.kill(server(3).pid, "SIGKILL");
  await page.getByRole("heading", { level: 1, name: "Server 3 is down. One more failure loses the quorum." }).waitFor();
  await page.getByText("Server 3 is unreachable.").waitFor();
  process.kill(server(1).pid, "SIGKILL");
  await page.getByText("This server has been unreachable since").waitFor();
  // The last data stays on the page.
  await page.getByText("Server 3 is unreachable.").waitFor();
  assert.deepEqual(errors, []);
});
