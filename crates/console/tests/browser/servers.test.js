// Browser tests against real servers, with expiring sessions and killed servers. $OSTLER is the path of the binary.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { launch, openPage } from "./browser.js";
import { openSilentSession, startEnsemble } from "./ensemble.js";

/** @import { Browser, Page } from "playwright-core" */

const program = process.env.OSTLER;
const skip = program ? false : "OSTLER is not set";
const SESSIONS = 20;
/** Timeout of the sessions that should expire, in ms. On a busy machine, a server has a third of it to accept a client. */
const SHORT = 6_000;
/** Timeout of the sessions that should outlive the tests, in ms. */
const LONG = 600_000;
/** Settings that keep occasional one-second stalls of the machine from causing an election or a warning. */
const TOLERANT_SETTINGS = [
  "ostler.electionTicks=20",
  "ostler.avoidBadLeader=false",
  "ostler.slowRequestTime=1m",
  "fsync.warningthresholdms=600000",
  `maxSessionTimeout=${LONG}`,
];

/** @type {Browser | undefined} */
let browser;
/** @type {Awaited<ReturnType<typeof startEnsemble>> | undefined} */
let ensemble;
/** @type {Page} */
let page;
/** @type {string[]} */
const errors = [];
/** The roles of the servers when the page has loaded. The page is served by `survivor`. */
const roles = { leader: 0, follower: 0, survivor: 0 };
/** @type {{ close: () => void }[]} */
const clients = [];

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
  for (const { close } of clients) close();
  await browser?.close();
  await ensemble?.stop();
});

/** @param {number} id */
function server(id) {
  const found = ensemble?.servers.find((one) => one.id === id);
  assert.ok(found, `ostler dev did not report server ${id}`);
  return found;
}

/** Saves a screenshot if $PICTURES names a directory. @param {string} name */
async function picture(name) {
  if (process.env.PICTURES) await page.screenshot({ path: `${process.env.PICTURES}/${name}.png`, fullPage: true });
}

/** @param {string} name */
const openView = (name) => page.getByRole("navigation", { name: "Views" }).getByRole("link", { name }).click();

/**
 * Opens sessions that each create an ephemeral znode.
 * @param {number} id of the server
 * @param {string} prefix of the paths
 * @param {number} number
 * @param {number} timeout
 */
function join(id, prefix, number, timeout) {
  const one = async (/** @type {unknown} */ _, /** @type {number} */ at) => {
    const client = await openSilentSession(server(id).client_address, timeout);
    clients.push(client);
    await client.create(prefix + at, 1);
    return client;
  };
  return Promise.all(Array.from({ length: number }, one));
}

/** Returns the rows of the events of a kind. @param {string} kind @param {string | RegExp} [hasText] */
const events = (kind, hasText) => page.locator(`.events > li[data-kind=${kind}]`, { hasText });

test("three serving servers are reported as healthy", { skip }, async () => {
  await page.getByRole("heading", { level: 1, name: "Healthy: 3 of 3 servers are up" }).waitFor();
  roles.leader = Number(await page.locator(".ensemble .node.leader").innerText());
  [roles.follower = 0, roles.survivor = 0] = [1, 2, 3].filter((id) => id !== roles.leader);
  await page.goto(server(roles.survivor).admin_url);
  assert.deepEqual(errors, []);
});

test("lost sessions are shown with their cause, their znodes, and whether those are back", { skip }, async () => {
  const owner = await openSilentSession(server(roles.survivor).client_address, LONG);
  clients.push(owner);
  for (const path of ["/worker", "/batch"]) await owner.create(path, 0);
  const [silent, killed] = await Promise.all([
    join(roles.leader, "/worker/old-", SESSIONS, SHORT),
    join(roles.follower, "/batch/job-", SESSIONS, SHORT),
  ]);
  for (const { close } of killed) close();
  // A stall of the machine can split a loss into several events, or be its cause, so the tests follow the sums.
  // It can also add sessions whose clients never received the connect response.
  const sums = (/** @type {string} */ path, /** @type {number} */ back) =>
    page.waitForFunction(
      ({ path, wanted }) => {
        const pattern = new RegExp(`${path} lost (\\d+) of \\d+ members?; (\\d*)`, "g");
        const found = [...(document.querySelector(".events")?.textContent ?? "").matchAll(pattern)];
        return [1, 2].map((group) => found.reduce((sum, match) => sum + Number(match[group]), 0)).join() === wanted;
      },
      { path, wanted: `${SESSIONS},${back}` },
    );
  await openView("Events");
  await sums("/worker", 0);
  await sums("/batch", 0);
  await events("sessions_lost", /heartbeats stopped|stalled/)
    .first()
    .waitFor();
  assert.equal(await page.locator(".tag.recovered").count(), 0);
  await join(roles.survivor, "/worker/new-", SESSIONS - 2, LONG);
  await sums("/worker", SESSIONS - 2);
  await picture("partly-recovered");
  await join(roles.survivor, "/worker/late-", 2, LONG);
  await sums("/worker", SESSIONS);
  await events("sessions_lost", "/worker lost")
    .filter({ hasNotText: /\/batch|other client/ })
    .locator(".tag:not(.recovered)")
    .first()
    .waitFor({ state: "detached" });
  assert.equal(await events("sessions_lost", "/batch lost").locator(".tag.recovered").count(), 0);
  await events("sessions_lost", "/worker lost").first().getByRole("link", { name: "List the sessions" }).click();
  await page.locator("td.end.expired").first().waitFor();
  await picture("lost-sessions");

  const search = page.getByRole("searchbox", { name: "Open a session by its id" });
  await search.fill("/worker/old-0");
  await search.press("Enter");
  await page.locator(".vanished .explanation").waitFor();
  await picture("vanished");
  await page.locator(".vanished").getByRole("link", { name: silent[0]?.id }).click();
  await page.getByRole("strong").filter({ hasText: "Expired: " }).waitFor();
  await picture("session");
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
  await page.getByRole("button", { name: "Review changes" }).click();
  await page.getByRole("button", { name: "Save anyway" }).click();
  await page.locator(".znode > pre.data", { hasText: "<b>text</b>" }).waitFor();
  await page.getByRole("button", { name: "Delete…" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete", exact: true }).click();
  await page.getByRole("treeitem", { name: "<script>alert(1)" }).waitFor({ state: "detached" });
  await page.goto(new URL(`#/tree?${new URLSearchParams({ path: "/<script>alert(1)" })}`, page.url()).href);
  await page.locator(".history li", { hasText: /Deleted\s+by session 0x/ }).waitFor();
  assert.deepEqual(await page.locator(".history li b").allInnerTexts(), ["Deleted", "Data changed", "Created"]);
  await picture("deleted");
  assert.deepEqual(errors, []);
});

/** Changes a znode as another client. @param {string} method @param {object} body */
async function meanwhile(method, body) {
  const response = await page.request.fetch(new URL("../api/v1/znode", page.url()).href, { method, data: body });
  assert.ok(response.ok(), await response.text());
}

test("the editor does not overwrite a znode that has replaced the one it has shown", { skip }, async () => {
  await meanwhile("POST", { path: "/edited", text: "first" });
  await page.goto(new URL("#/tree?path=/edited", page.url()).href);
  await page.locator(".znode > pre.data", { hasText: "first" }).waitFor();
  await page.getByRole("button", { name: "Edit" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("textbox").fill("mine");
  await page.getByRole("button", { name: "Review changes" }).click();
  await meanwhile("DELETE", { path: "/edited" });
  await meanwhile("POST", { path: "/edited", text: "theirs" });
  await dialog.getByRole("button", { name: "Save" }).click();
  await dialog.getByText("Another client has changed or replaced this znode.").waitFor();
  assert.match(await dialog.innerText(), /theirs[^]*mine/);
  await dialog.getByRole("button", { name: "Save" }).click();
  await page.locator(".znode > pre.data", { hasText: "mine" }).waitFor();
});

test("a deletion stops at znodes that its dialog has not counted", { skip }, async () => {
  await meanwhile("POST", { path: "/edited/counted" });
  await page.getByRole("button", { name: "Delete…" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("textbox").fill("edited");
  await meanwhile("POST", { path: "/edited/new" });
  await dialog.getByRole("button", { name: "Delete 2 znodes" }).click();
  await dialog.getByText("/edited has new znodes since the preview.").waitFor();
  const again = dialog.getByRole("button", { name: "Delete 3 znodes" });
  assert.ok(await again.isDisabled());
  await dialog.getByRole("textbox").fill("edited");
  await again.click();
  await dialog.waitFor({ state: "detached" });
  assert.deepEqual(errors, []);
});

test("a lock shows the clients of other servers, and passes to the next in its queue", { skip }, async () => {
  const contenders = [];
  for (const id of [roles.leader, roles.follower, roles.survivor]) {
    const client = await openSilentSession(server(id).client_address, LONG);
    clients.push(client);
    if (!contenders.length) await client.create("/lock", 0);
    // The names descend, so that only the sequence numbers give the order.
    await client.create(`/lock/${String(9 - contenders.length).repeat(32)}__lock__`, 3);
    contenders.push(client.id);
  }
  const sessions = () => page.locator(".lock td a").allInnerTexts();
  await page.goto(new URL("#/tree?path=/lock", page.url()).href);
  await page.getByRole("heading", { name: "1 holder, 2 waiting" }).waitFor();
  assert.deepEqual(await sessions(), contenders);
  assert.equal(await page.locator(".lock tr", { hasText: /127\.0\.0\.1:\d+\s*[\d.]+ (s|min).* ago/ }).count(), 3);
  await picture("lock");
  await page.locator(".lock").getByRole("link", { name: "Holder" }).click();
  await page.getByText("Ephemeral: owned by session").waitFor();
  await page.getByRole("button", { name: "Delete…" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete", exact: true }).click();
  await page.getByRole("heading", { name: "1 holder, 1 waiting" }).waitFor();
  assert.deepEqual(await sessions(), contenders.slice(1));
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

test("the super user adds, changes and removes a tenant", { skip }, async () => {
  const click = (/** @type {string} */ name) => page.getByRole("button", { name, exact: true }).click();
  const save = async (/** @type {Record<string, string>} */ fields) => {
    for (const [label, value] of Object.entries(fields)) await page.getByRole("dialog").getByLabel(label).fill(value);
    await click("Save");
  };
  await openView("Tenants");
  await click("Add tenant");
  await save({ Name: "ci", Subtree: "/<script>alert(2)", Znodes: "1000", Sessions: "20", Networks: "nowhere" });
  await page.getByText('Invalid network "nowhere"').waitFor();
  await picture("tenant-form");
  await save({ Networks: "10.8.0.0/16" });
  const row = page.locator(".tenants tr", { hasText: "/<script>alert(2)" });
  await row.getByText("of 1,000").waitFor();
  await picture("tenants");
  await click("Change ci");
  await save({ Znodes: "", Weight: "7" });
  await row.getByRole("cell", { name: "7", exact: true }).waitFor();
  assert.deepEqual(await row.locator("small, div.code").allTextContents(), ["10.8.0.0/16", " of 20"]);
  await page.getByLabel("Search tenants").fill("other");
  await page.getByText("No tenant matches.").waitFor();
  await page.getByLabel("Search tenants").fill("script");
  await click("Remove ci");
  await click("Remove tenant");
  await page.getByText("No tenants.").waitFor();
  assert.deepEqual(errors, []);
});

test("a crash of the leader and a lost quorum are events, and leave earlier verdicts unchanged", { skip }, async () => {
  const { leader, follower, survivor } = roles;
  const verdicts = async () => {
    await events("sessions_lost").first().waitFor();
    return events("sessions_lost").locator("> div > p:first-child, .outcome").allInnerTexts();
  };
  await openView("Events");
  const before = await verdicts();
  process.kill(server(leader).pid, "SIGKILL");
  await events("server_down", `Server ${leader}`).getByText("Ongoing").waitFor();
  await openView("Overview");
  await page.getByRole("heading", { level: 1, name: `Server ${leader} is unreachable. One more failure loses the quorum.` }).waitFor();
  await picture("one-down");

  process.kill(server(follower).pid, "SIGKILL");
  await page.getByRole("heading", { level: 1, name: "Quorum lost" }).waitFor();
  await events("quorum_lost").getByText("Ongoing").waitFor();
  await page.locator(".ensemble tr", { hasText: "this server" }).getByText("not serving").waitFor();
  await picture("no-quorum");
  await openView("Events");
  await page.locator(".lanes").waitFor();
  assert.deepEqual(await verdicts(), before);

  for (const id of [leader, follower]) ensemble?.restart(server(id));
  await events("quorum_lost", "Ended at").first().waitFor();
  for (const id of [leader, follower]) await events("server_down", `Server ${id}`).getByText("Ended at").first().waitFor();
  await picture("restarted");

  await openView("Overview");
  await page.locator(".curve .mark.critical").first().waitFor();
  await picture("restarted-overview");
  process.kill(server(survivor).pid, "SIGKILL");
  await page.getByText(`Server ${survivor}, which serves this page, is not responding.`).waitFor();
  await page.getByRole("heading", { level: 1, name: "Last known state" }).waitFor();
  await picture("unreachable");

  // A server that was down has the same history.
  await page.goto(new URL("/console/#/events", server(leader).admin_url).href);
  await events("quorum_lost", "Ended at").first().waitFor();
  assert.deepEqual(await verdicts(), before);
  await page.goto(new URL(`/console/#/servers/${follower}`, server(leader).admin_url).href);
  for (const text of ["Disk of dataDir", "entries applied", "maxSessionTimeout"]) await page.getByText(text).first().waitFor();
  await page.locator(".curve .line").first().waitFor({ state: "attached" });
  await picture("server");
  assert.deepEqual(errors, []);
});
