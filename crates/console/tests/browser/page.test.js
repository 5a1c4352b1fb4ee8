// Browser tests of the console against the mock server.
import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import axe from "axe-core";
import { launch, openPage } from "./browser.js";
import { LIMITS, LIMIT_PROBLEMS, LONG_PATH, SUBJECT } from "./mock/limits.js";
import { startMock } from "./mock/server.js";
import { VANISHED } from "./mock/sessions.js";
import { STRANGE } from "./mock/tree.js";

/** @import { Browser, BrowserContextOptions, Page } from "playwright-core" */

const VIEWS = [
  "#/",
  "#/events",
  "#/servers/1",
  "#/sessions?show=lost",
  "#/sessions/0x10000003a0b0001",
  "#/tree?path=/app/config",
  "#/tree?path=/locks/orders",
  "#/load",
  "#/hot",
  "#/members",
  "#/tenants",
];

/** @type {Browser} */
let browser;
/** @type {Awaited<ReturnType<typeof startMock>> | undefined} */
let mock;

before(async () => {
  browser = await launch();
});
after(() => browser.close());
afterEach(async () => {
  for (const context of browser.contexts()) await context.close();
  await mock?.stop();
  mock = undefined;
});

/**
 * Opens a page on a new mock. `errors` collects script errors, and dialogs raised by injected scripts.
 * @param {{ scenario?: string, at?: string, options?: BrowserContextOptions, expectErrors?: boolean }} [how]
 */
async function open({ scenario = "storm", at = "#/", options = {}, expectErrors = false } = {}) {
  mock = await startMock(scenario);
  const context = await browser.newContext({ viewport: { width: 1280, height: 900 }, ...options });
  const page = await openPage(context);
  /** @type {string[]} */
  const errors = [];
  page.on("pageerror", (error) => errors.push(String(error)));
  page.on("dialog", (dialog) => errors.push(`a dialog: ${dialog.message()}`));
  page.on("console", (message) => {
    if (message.type() === "error" && !expectErrors) errors.push(message.text());
  });
  await page.goto(mock.url + at);
  return { page, errors, mock };
}

/**
 * Loads a view directly by its URL and waits for its initial data.
 * @param {Page} page
 * @param {string} view
 */
async function visit(page, view) {
  const [address] = page.url().split("#");
  await page.goto("about:blank");
  await page.goto(address + view);
  await page.waitForFunction(() => document.querySelector("main h1, main h2") && !document.querySelector("main .waiting"));
}

test("the overview shows the health summary and lost sessions", async () => {
  const { page, errors } = await open();
  await page.getByRole("heading", { level: 1, name: "Server 3 is unreachable. One more failure loses the quorum." }).waitFor();
  await page.getByText("4000 sessions from 10.1.7.0/24 were lost").waitFor();
  await page.getByText("/services/worker lost 3850 of 3850 members; 3838 are back.").waitFor();
  await page.getByRole("list", { name: "Findings" }).getByText("two clients appear to use it").waitFor();
  assert.equal(await page.locator(".ensemble tbody tr").count(), 3);
  assert.deepEqual(errors, []);
});

test("the overview shows the age of the last backup, or that there is none", async () => {
  const { page } = await open();
  const totals = page.getByRole("list", { name: "Totals" });
  await totals.getByText("last backup 3 h 12 min ago, its log 4 s ago").waitFor();
  for (const [backup, text] of /** @type {const} */ ([
    [{ snapshot_ms: null, archived_ms: Date.now() }, "no backup yet"],
    [{ snapshot_ms: Date.now(), archived_ms: 0 }, "the state of its log is unknown"],
    [undefined, "no backups (ostler.backup.to)"],
  ])) {
    const overview = await (await page.request.get(new URL("../api/v1/overview", page.url()).href)).json();
    await page.route(/api\/v1\/overview$/, (route) => route.fulfill({ json: { ...overview, backup } }));
    await totals.getByText(text).waitFor();
  }
});

test("in an outage the servers are on the first screen, below one statement", async () => {
  const { page, errors } = await open({ scenario: "outage" });
  await page.locator(".events li", { hasText: "The ensemble has no quorum." }).getByText("Ongoing").waitFor();
  assert.deepEqual(await page.locator(".verdict summary").allInnerTexts(), ["Server 1: the disk of dataDir is 93 % full."]);
  assert.equal(await page.locator(".verdict .remedy code").innerText(), "ostler members");
  // A phone has its navigation at the bottom.
  for (const [width, height, visible, last] of /** @type {const} */ ([
    [1280, 720, 720, ".events li:nth-child(4)"],
    [390, 664, 610, ".ensemble tbody tr:last-child"],
  ])) {
    await page.setViewportSize({ width, height });
    for (const part of [".ensemble", last]) {
      const box = await page.locator(part).boundingBox();
      assert.ok(box && box.y + box.height <= visible, `${part} at ${width}: ${JSON.stringify(box)}`);
    }
  }
  assert.deepEqual(errors, []);
});

/**
 * @param {Page} page
 * @param {string} name the title of a kind of limit
 */
async function limitsOf(page, name) {
  const list = page.getByRole("list", { name });
  await list.waitFor();
  return (await list.getByRole("listitem").allInnerTexts()).map((text) => text.replace(/\s+/g, " "));
}

test("limits are grouped by kind, with links, names as text, and each remedy once", async () => {
  const { page, errors } = await open({ scenario: "limits" });
  const client = "0x10000003a0b0010 10.1.7.4:51234";
  for (const [title, entries] of Object.entries({
    "Sequence numbers": ["/queue 1,204,000 left 3 h 12 min at this rate"],
    "List of children": [
      `${LONG_PATH} 51 KiB left 2 d 4 h at this rate`,
      "/jobs/shard-1 117 KiB left",
      "/jobs/shard-2 137 KiB left",
      "3 more",
    ],
    "Silence of a client": [`${client} x509:${SUBJECT} server 2 0.9 s short of the timeout`],
    "Server certificate": ["server 3 expires in 2 d"],
    "Old password": [`${client} sasl:ann server 2`],
  })) {
    assert.deepEqual(await limitsOf(page, title), entries);
  }
  for (const { remedy = "" } of LIMIT_PROBLEMS) assert.equal(await page.getByText(remedy.replaceAll("`", "")).count(), 1, remedy);
  await page.getByRole("button", { name: "2 more problems" }).click();
  const ranked = LIMIT_PROBLEMS.map(({ text }) => text);
  assert.deepEqual(await page.locator(".verdict h1, .verdict li").allInnerTexts(), ranked);
  const limits = page.locator(".verdict + .limits");
  await limits.getByRole("button", { name: "3 more" }).click();
  assert.equal(await limits.getByRole("link", { name: "/jobs/shard-5" }).getAttribute("href"), "#/tree?path=/jobs/shard-5");
  for (const colorScheme of /** @type {const} */ (["light", "dark"])) {
    await page.emulateMedia({ colorScheme });
    assert.deepEqual(await violationsOf(page, ["wcag2a", "wcag2aa", "best-practice"]), [], colorScheme);
  }
  await limits.getByRole("link", { name: "0x10000003a0b0010" }).first().click();
  await page.getByRole("heading", { level: 1, name: "0x10000003a0b0010" }).waitFor();
  assert.deepEqual(errors, []);
});

test("hidden names of limits appear after a login", async () => {
  const { page, mock } = await open({ scenario: "limits", expectErrors: true });
  mock.state.world.isLocked = true;
  await page.reload();
  assert.deepEqual(await limitsOf(page, "Silence of a client"), ["Name hidden 0.9 s short of the timeout"]);
  const login = page.locator(".limits").getByRole("button", { name: "log in" });
  await login.click();
  await page.getByLabel("User").fill("alice");
  await page.getByRole("dialog").getByLabel("Password").fill("secret");
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "/queue" }).waitFor();
  assert.equal(await login.count(), 0);
});

test("limits come after an outage, and an empty or absent list shows nothing", async () => {
  const { page, mock } = await open({ scenario: "outage" });
  const { scenario } = mock.state.world;
  await page.locator(".ensemble").waitFor();
  assert.equal(await page.getByText("approaching limit").count(), 0);
  const { problems } = scenario;
  const expired = LIMITS.map((limit) => (limit.unit === "seconds" ? { ...limit, left: -60, text: "It has expired." } : limit));
  Object.assign(scenario, { limits: expired, problems: [...problems, ...LIMIT_PROBLEMS] });
  await page.getByRole("button", { name: LIMIT_PROBLEMS[0]?.text }).click();
  await page.locator(".situation + .limits:focus").waitFor();
  assert.deepEqual(await limitsOf(page, "Server certificate"), ["server 3 It has expired."]);
  assert.deepEqual(await page.locator(".verdict summary").allInnerTexts(), ["Server 1: the disk of dataDir is 93 % full."]);
  assert.match(await page.locator(".verdict .remedy").innerText(), /^Writes need 3 of 5/);
  Object.assign(scenario, { limits: [], problems });
  await page.locator(".limits").waitFor({ state: "detached" });
});

test("denied requests quote names verbatim, and advance warnings do not cover the charts", async () => {
  const { page } = await open({ scenario: "limits" });
  await page.locator(".events").getByText(`x509:${SUBJECT} for ${LONG_PATH}.`).waitFor();
  assert.deepEqual(await page.locator(".events code").allInnerTexts(), ["ssl.keyStore.location"]);
  assert.equal((await page.locator(".legend > span:has(.mark)").innerText()).trim(), "requests denied");
});

test("a session is found by the subject of its certificate, and shows it in full", async () => {
  const { page } = await open({ scenario: "limits", at: `#/sessions?${new URLSearchParams({ text: SUBJECT })}` });
  await page.getByRole("row").filter({ hasText: SUBJECT }).first().getByRole("link").click();
  assert.equal(await page.locator("dt:text-is('Identity') + dd").innerText(), `x509:${SUBJECT}`);
});

test("servers without a plaintext port are shown and linked by their hosts", async () => {
  const { page, mock } = await open({ scenario: "limits", at: "#/servers/1", expectErrors: true });
  await page.locator(".facts").getByText("zk1.example.com").waitFor();
  await visit(page, "#/");
  assert.deepEqual(await page.locator(".ensemble .address").allInnerTexts(), mock.state.world.scenario.tlsHosts);
  await mock.stop();
  assert.equal(await page.locator(".silence a").last().getAttribute("href"), `http://[2001:db8::3]:${mock.port}/console/#/`);
});

test("the number of children does not read as a number of sessions", async () => {
  const { page } = await open({ scenario: "lone", at: "#/tree?path=/queue" });
  assert.equal(await page.locator("dt:text-is('Children') + dd").innerText(), "3,000");
});

test("the load view shows who is slowed and why, with names as text", async () => {
  const { page, errors } = await open({ at: "#/load" });
  const table = (/** @type {string} */ name) => page.getByRole("table", { name });
  await table("Tenants")
    .getByRole("row", { name: /kafka.*2 slowed: write limit/ })
    .waitFor();
  await table("Top-level znodes")
    .getByRole("row", { name: /<img src=x.*98 %.*16 slowed: fair share/ })
    .waitFor();
  assert.deepEqual(await table("Use and limits").locator(".warning").allInnerTexts(), ["500 of 500"]);
  assert.deepEqual(errors, []);
});

test("a frozen server does not look healthy, and its error is not the headline", async () => {
  const { page } = await open({ scenario: "frozen" });
  await page.getByRole("heading", { level: 1, name: "Server 2 did not report its status.", exact: true }).waitFor();
  await page.locator(".verdict .remedy", { hasText: /^Request to server 2 failed: .* Check its host\.$/ }).waitFor();
  await page.locator(".ensemble tr.warning", { hasText: "no status" }).waitFor();
  assert.equal(await page.locator(".links .log").count(), 1);
});

test("charts have axes, units and marks, and are interrupted while a server was down", async () => {
  const {
    page,
    mock: { state },
  } = await open({ scenario: "calm" });
  const at_ms = Date.now() - 200_000;
  state.world.events.push({
    id: "down",
    kind: "server_down",
    level: "warning",
    at_ms,
    until_ms: at_ms + 60_000,
    servers: [2],
    summary: "",
  });
  await page.reload();
  const chart = page.locator(".curve", { hasText: "Clients connections" });
  await chart.locator(".bands .mark.warning").waitFor();
  assert.deepEqual(await chart.locator(".axis.value text").allTextContents(), ["0", "4,000", "8,000"]);
  assert.match((await chart.locator(".axis.time text").allTextContents()).join(" "), /^\d\d:\d\d( \d\d:\d\d)+$/);
  const pieces = await chart.locator(".line").evaluateAll((lines) => lines.map((line) => line.getAttribute("d")?.match(/M/g)?.length));
  assert.deepEqual(pieces, [1, 2, 1]);
  assert.equal(await chart.locator("strong").innerText(), "ensemble 12,651");
});

test("events are filtered by kind, server and time, and only a full recovery is green", async () => {
  const { page, errors } = await open({ at: "#/events" });
  const listed = (/** @type {string[]} */ kinds) =>
    page.waitForFunction(
      (wanted) => [...document.querySelectorAll(".events > li")].map((row) => row.getAttribute("data-kind")).join() === wanted,
      kinds.join(),
    );
  await page.getByText("Something else happened.").waitFor();
  await page.getByText("after 2 min").waitFor();
  assert.equal(await page.locator(".remedy code", { hasText: "dataLogDir" }).count(), 1);
  await page.getByRole("link", { name: "/locks/a `b` <i>c" }).waitFor();
  await page.getByLabel("Kind").selectOption("sessions_lost");
  await listed(["sessions_lost", "sessions_lost", "sessions_lost"]);
  const tags = await page
    .locator(".events .tag")
    .evaluateAll((all) => all.map(({ classList, textContent }) => `${classList[1]}: ${textContent}`));
  assert.match(tags.join(), /^recovered: Recovered at .*,partial: Partly recovered,unknown: Recovery unknown$/);
  await page.getByLabel("Kind").selectOption("");
  await page.getByLabel("Server", { exact: true }).selectOption("2");
  await listed(["slow_fsync", "sessions_lost"]);
  const from = page.getByLabel("From");
  await from.fill("yesterday");
  await from.press("Enter");
  await page.locator(".period input:invalid").waitFor();
  await from.fill(new Date(Date.now() - 150 * 60_000).toISOString().slice(11, 16));
  await from.press("Enter");
  await listed(["slow_fsync"]);
  assert.deepEqual(errors, []);
});

test("a server's page has its resources, replication, events and settings", async () => {
  const { page, errors } = await open();
  await page
    .locator(".ensemble")
    .getByRole("link", { name: /^Server 2/ })
    .click();
  await page.getByRole("heading", { level: 1, name: "Server 2: follower" }).waitFor();
  for (const text of ["410 MiB of 1 GiB", "1.4 GiB free", "1 transaction", "14 slow fsyncs", "maxSessionTimeout"]) {
    await page.getByText(text).waitFor();
  }
  await page.getByRole("navigation", { name: "Servers" }).getByRole("link", { name: "Server 3" }).click();
  await page.getByText("Start server 3 if it is stopped").waitFor();
  await page.getByText("unknown until it responds").waitFor();
  assert.deepEqual(errors, []);
});

test("a znode's recent changes show their authors as text, also after its deletion", async () => {
  const { page } = await open({ at: "#/tree?path=/app/config", expectErrors: true });
  const rows = page.locator(".history li");
  await rows.filter({ hasText: "digest:<img src=x onerror=alert(1)>" }).waitFor();
  assert.equal(await rows.count(), 10);
  assert.equal(await page.locator(".history img, .history script").count(), 0);
  await page.getByRole("button", { name: "Show more" }).click();
  await page.getByText("No older changes that you may read. The history of server 1 starts after zxid 0x300000010").waitFor();
  assert.equal(await rows.count(), 20);
  await visit(page, "#/tree?path=/gone");
  await rows.filter({ hasText: "Deleted by the end of session 0x10000003a0b0002 (expired)" }).waitFor();
});

test("a znode that a client has deleted leads to its author and to the command that restores it", async () => {
  const { page } = await open({ at: "#/tree?path=/by-hand", expectErrors: true });
  await page.getByText("No. It was deleted on request").waitFor();
  await page.getByRole("button", { name: "Search the log and backups" }).click();
  await page.locator(".deletion").getByText("digest:bob").waitFor();
  await page.getByText("ostler snapshot restore-subtree /by-hand --from").waitFor();
});

test("a vanished znode leads to the session that deleted it, and its path stays text", async () => {
  const { page } = await open({ at: "#/sessions", expectErrors: true });
  await page.getByRole("list", { name: "Findings" }).getByText("two clients appear to use it").waitFor();
  await page.locator("td.client", { hasText: "used by two clients" }).waitFor();
  await page.getByRole("searchbox", { name: "Search sessions" }).fill("/brokers/ids");
  await page
    .getByRole("status")
    .filter({ hasText: /^2 sessions/ })
    .waitFor();
  const path = VANISHED[1] ?? "";
  await page.locator("td.client", { hasText: path }).waitFor();
  await visit(page, `#/tree?${new URLSearchParams({ path })}`);
  await page.locator(".vanished").getByRole("link", { name: "0x10000003a0b0002" }).waitFor();
  await page.getByText(`It owned ${path} until then.`).waitFor();
  await page.getByText(`Znode ${path} not found.`).waitFor();
  await visit(page, "#/tree?path=/never");
  await page.getByText("No record of an ended session has this path.").waitFor();
  await visit(page, "#/tree?path=/app/secret");
  await page.getByText("ip:10.1.0.0/16:r", { exact: true }).waitFor();
});

test("a mass loss links to its sessions, and each to its explanation", async () => {
  const { page, errors } = await open();
  await page.locator(".events li", { hasText: "4000 sessions from 10.1.7.0/24" }).getByRole("link", { name: "List the sessions" }).click();
  await page.getByRole("status").filter({ hasText: "4,000 sessions" }).waitFor();
  await page.getByRole("row").nth(1).getByRole("link").click();
  await page.getByText("stopped sending heartbeats: its connection to server").waitFor();
  await page.getByText("30 s without a heartbeat").waitFor();
  assert.deepEqual(errors, []);
});

test("20,000 sessions are searched, sorted and paged by the server, and the URL reproduces the view", async () => {
  const {
    page,
    mock: { state },
  } = await open({ at: "#/sessions" });
  const number = page.getByRole("status").filter({ hasText: "sessions" });
  await number.filter({ hasText: "20,000" }).waitFor();
  assert.equal(await page.locator("tbody tr").count(), 100);
  await page.getByRole("link", { name: "Next" }).click();
  await page.getByText("101 to 200 of 20,000").waitFor();
  await page.getByRole("searchbox", { name: "Search sessions" }).fill("10.1.3.7:");
  await number.filter({ hasNotText: "20,000" }).waitFor();
  await page.getByRole("link", { name: "Server", exact: true }).click();
  // The old rows remain until the sorted response arrives.
  await page.locator("table:not(.old) th[aria-sort]", { hasText: "Server" }).waitFor();
  const clients = await page.locator("td.client").allInnerTexts();
  assert.ok(clients.length > 0 && clients.every((client) => client.startsWith("10.1.3.7:")), clients.join());

  const secondPage = await openPage(page.context());
  await secondPage.goto(page.url());
  await secondPage.locator("td.client").first().waitFor();
  assert.deepEqual(await secondPage.locator("td.client").allInnerTexts(), clients);
  assert.ok(state.world.requested.filter((name) => name === "sessions").length < 12, "the search is not debounced");
});

test("global search opens session ids, paths, client addresses and times", async () => {
  const { page, errors } = await open();
  for (const [text, place] of [
    ["0x10000003A0B0001", "#/sessions/0x10000003a0b0001"],
    // kazoo logs decimal numbers.
    [String(0x10000003a0b0002n), "#/sessions/0x10000003a0b0002"],
    ["/app/config/", "#/tree?path=/app/config"],
    ["10.1.7.60", "#/sessions?show=all&text=10.1.7.60"],
    ["2026-12-27 03:12:00,120", "#/events?from_ms=1798340520000&until_ms=1798341720000"],
  ]) {
    await page.keyboard.press("/");
    await page.keyboard.type(text ?? "");
    await page.keyboard.press("Enter");
    await page.waitForURL((address) => address.hash === place);
    // The URL changes before the view renders and takes the focus.
    await page.locator("main:focus, main:has(:focus)").waitFor();
  }
  assert.deepEqual(errors, []);
});

test("keyboard shortcuts work from the first render, even on a slow machine", async () => {
  const { page } = await open();
  await page.addInitScript(() => {
    const watcher = new MutationObserver(() => {
      const field = document.querySelector("header input");
      if (!field) return;
      watcher.disconnect();
      document.body.dispatchEvent(new KeyboardEvent("keydown", { key: "/", bubbles: true }));
      document.documentElement.dataset.hadFocus = String(document.activeElement === field);
    });
    watcher.observe(document, { childList: true, subtree: true });
  });
  await page.reload();
  assert.equal(await page.locator("html").getAttribute("data-had-focus"), "true");
});

test("user data is never rendered as HTML", async () => {
  const { page, errors } = await open({ at: "#/tree?path=/strange" });
  await page.getByRole("treeitem", { name: "<script>alert(1)" }).waitFor();
  assert.equal(await page.getByRole("treeitem", { level: 3 }).count(), STRANGE.length);
  for (const name of STRANGE) {
    await page.goto(`${page.url().split("#")[0]}#/tree?${new URLSearchParams({ path: `/strange/${name}` })}`);
    await page.locator("pre.data", { hasText: "<b>" }).waitFor();
    assert.equal(await page.locator("pre.data").innerText(), `<b>${name}</b>`);
  }
  // Invisible characters are escaped.
  await page.getByRole("treeitem", { name: "U+202Egnp.exe" }).waitFor();
  assert.deepEqual(errors, []);
});

test("a lock shows its holder and its queue, with addresses only for administrators", async () => {
  const {
    page,
    errors,
    mock: { state },
  } = await open({ at: "#/tree?path=/locks/orders" });
  const rows = page.locator(".lock tbody tr");
  const row = async (/** @type {number} */ at) => (await rows.nth(at).innerText()).replace(/\s+/g, " ");
  await page.getByRole("heading", { name: "1 holder, 12 waiting" }).waitFor();
  assert.equal(await row(0), "Holder write 0x10000003a0b0001 billing-1 4 min 10 s ago 10.1.7.1:51234 21 s ago heartbeat overdue");
  assert.equal(await row(2), `2 read 0x10000003a0b0003 ${STRANGE[1]} 3 min 40 s ago 10.1.7.3:51234 2 s ago`);
  assert.equal(await row(11), "and 2 more waiters");
  await page.locator(".lock").getByRole("button", { name: "Show more" }).click();
  await rows.nth(12).waitFor();
  await visit(page, "#/tree?path=/strange");
  await page.getByText(`The holder is unknown: a child is named "${STRANGE[1]}".`).waitFor();
  assert.deepEqual(errors, []);
  state.world.isLocked = true;
  await visit(page, "#/tree?path=/locks/orders");
  await page.locator(".lock").getByText("see addresses and heartbeats").waitFor();
  assert.equal(await row(0), "Holder write 0x10000003a0b0001 billing-1 4 min 10 s ago");
});

test("JSON keeps its digits, and other data is shown as text or hex", async () => {
  const { page } = await open({ at: "#/tree?path=/app/config" });
  const data = page.locator("pre.data");
  await data.filter({ hasText: '"limit": 12345678901234567890,\n' }).waitFor();
  await page.getByRole("radio", { name: "Hex" }).check();
  await data.filter({ hasText: '000000  7b 22 64 65 62 75 67 22  3a 74 72 75 65 2c 22 6c  {"debug":true,"l' }).waitFor();
  await page.goto(`${page.url().split("#")[0]}#/tree?path=/app/picture`);
  await page.getByText("700 B").waitFor();
  assert.equal(await page.getByRole("radio", { name: "Text" }).count(), 0);
});

test("an edit does not overwrite a concurrent change", async () => {
  const {
    page,
    mock: { state },
  } = await open({ at: "#/tree?path=/app/config", expectErrors: true });
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByLabel("Text", { exact: true }).last().fill("mine");
  const node = state.world.tree.find("/app/config");
  assert.ok(node);
  node.data = Buffer.from("theirs");
  node.version += 1;
  // The view behind the dialog has the new version, but the save must still use the old one.
  await page.locator("pre.data", { hasText: "theirs" }).waitFor();
  await page.getByRole("button", { name: "Review changes" }).click();
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Another client has changed or replaced this znode.").waitFor();
  await page.getByRole("button", { name: "Back" }).click();
  assert.equal(await page.getByRole("dialog").getByRole("textbox").inputValue(), "mine", "the input is preserved");
  assert.equal(String(node.data), "theirs");
});

/**
 * Enters new data in the open editor, and returns the lines of the diff.
 * @param {Page} page
 * @param {string} text
 */
async function review(page, text) {
  // `fill` takes minutes for thousands of lines.
  await page.locator("dialog textarea").evaluate((field, value) => Object.assign(field, { value }).dispatchEvent(new Event("input")), text);
  await page.getByRole("button", { name: "Review changes" }).click();
  await page.getByRole("button", { name: "Back" }).waitFor();
  return page.locator(".diff > *").allTextContents();
}

test("an edit that breaks JSON is saved only after a diff and a warning", async () => {
  const {
    page,
    errors,
    mock: { state },
  } = await open({ at: "#/tree?path=/" });
  const node = state.world.tree.add("/app/db", '{"db":"a","id":12345678901234567890}');
  const warning = page.getByRole("alert").filter({ hasText: "The data was valid JSON, and the new data is not" });
  await visit(page, "#/tree?path=/app/db");
  await page.getByRole("button", { name: "Edit" }).click();
  const valid = await review(page, '{"db":"a","id":12345678901234567891}');
  assert.deepEqual(valid, ["  {", '    "db": "a",', '-   "id": 12345678901234567890', '+   "id": 12345678901234567891', "  }"]);
  assert.deepEqual(await page.locator(".diff mark").allTextContents(), ["0", "1"]);
  assert.equal(await warning.count(), 0);
  await page.getByRole("button", { name: "Back" }).click();
  const broken = '{"db": <img src=x onerror=alert(1)>\u202e';
  assert.deepEqual(await review(page, broken), [`- ${node.data}`, '+ {"db": <img src=x onerror=alert(1)>U+202E']);
  await warning.waitFor();
  assert.deepEqual(await violationsOf(page, ["wcag2a", "wcag2aa"]), []);
  assert.match(String(node.data), /7890}$/);
  await page.getByRole("button", { name: "Save anyway" }).click();
  await page.locator(".znode > pre.data", { hasText: "<img" }).waitFor();
  assert.equal(String(node.data), broken);
  await page.getByRole("button", { name: "Edit" }).click();
  await review(page, "still not JSON");
  assert.equal(await warning.count(), 0);
  assert.deepEqual(errors, []);
});

test("a diff has the changed lines and their context, also for bytes and for long texts", async () => {
  const {
    page,
    mock: { state },
  } = await open({ at: "#/tree?path=/" });
  const numbers = (/** @type {number} */ from, /** @type {number} */ to) => Array.from({ length: to - from }, (_, at) => String(from + at));
  const diff = async (/** @type {string | Buffer} */ before, /** @type {string} */ after) => {
    state.world.tree.add("/text", before);
    await visit(page, "#/tree?path=/text");
    await page.getByRole("button", { name: "Edit" }).click();
    return review(page, after);
  };
  const moved = await diff(numbers(0, 20).join("\r\n"), [...numbers(1, 12), "new", ...numbers(12, 20)].join("\n"));
  assert.equal(moved.join("|"), "- 0|  1|  2|  3|… 5 unchanged lines|  9|  10|  11|+ new|  12|  13|  14|… 5 unchanged lines");
  assert.deepEqual(await diff(Buffer.from([255, 0]), "FF01"), ["- ff 00", "+ ff 01"]);
  assert.deepEqual(await diff("same", "same"), []);
  await page.getByText("The data is unchanged.").waitFor();
  const long = await diff(numbers(0, 2_100).join("\n"), numbers(1, 2_101).join("\n"));
  assert.equal(long.join("|"), "- 0|  1|  2|  3|… 2,093 unchanged lines|  2097|  2098|  2099|+ 2100");
  const sparse = numbers(0, 5_000).map((line, at) => (at % 2_499 === 0 ? "new" : line));
  const changed = (await diff(numbers(0, 5_000).join("\n"), sparse.join("\n"))).filter((line) => /^[-+]/.test(line));
  assert.equal(changed.join("|"), "- 0|+ new|- 2499|+ new|- 4998|+ new");
});

test("an edit keeps the line endings of a text", async () => {
  const {
    page,
    mock: { state },
  } = await open({ at: "#/tree?path=/app/lines" });
  const node = state.world.tree.add("/app/lines", "one\r\ntwo\r\n");
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByRole("dialog").getByRole("textbox").pressSequentially("!");
  await page.getByRole("button", { name: "Review changes" }).click();
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  assert.equal(String(node.data).replace("!", ""), "one\r\ntwo\r\n");
  assert.equal(node.data?.length, 11);
});

test("a long deletion can be stopped", async () => {
  const {
    page,
    mock: { state },
  } = await open({ at: "#/tree?path=/queue" });
  state.world.deleteBatchSize = 100;
  let requests = 0;
  let release = () => {};
  const second = new Promise((resolve) => {
    page.route(/api\/v1\/znode$/, async (route) => {
      requests += 1;
      if (requests === 2) {
        await new Promise((resume) => {
          release = () => resume(undefined);
          resolve(undefined);
        });
      }
      await route.continue();
    });
  });
  await page.getByRole("button", { name: "Delete…" }).click();
  await page.getByRole("dialog").getByRole("textbox").fill("queue");
  await page.getByRole("button", { name: "Delete 3,001 znodes" }).click();
  await second;
  await page.getByRole("button", { name: "Stop" }).click();
  release();
  await page.getByText("Stopped: 200 znodes deleted. The rest were not deleted.").waitFor();
  await page.getByRole("button", { name: "Close" }).click();
  await page.getByRole("treeitem", { name: "queue 2,800" }).waitFor();
  assert.equal(requests, 2);
});

test("znodes are created, and deleted after a summary of the affected znodes", async () => {
  const {
    page,
    errors,
    mock: { state },
  } = await open({ at: "#/tree?path=/services" });
  await page.getByRole("button", { name: "New child" }).click();
  await page.getByRole("textbox", { name: "Name" }).fill("new & <b>bold<b>");
  await page.getByRole("textbox", { name: "Data" }).fill("hello");
  await page.getByRole("button", { name: "Create" }).click();
  await page.locator("pre.data", { hasText: "hello" }).waitFor();
  assert.ok(state.world.tree.find("/services/new & <b>bold<b>"));

  await page.getByRole("treeitem", { name: "services" }).click();
  await page.getByRole("button", { name: "Delete…" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("12 ephemerals of live sessions").waitFor();
  const verb = dialog.getByRole("button", { name: "Delete 15 znodes" });
  assert.ok(await verb.isDisabled(), "the name is not typed yet");
  await dialog.getByRole("textbox").fill("services");
  await verb.click();
  await page.getByRole("treeitem", { name: "services" }).waitFor({ state: "detached" });
  assert.equal(state.world.tree.find("/services"), undefined);
  assert.deepEqual(errors, []);
});

test("an unauthorized user is prompted to log in, and a wrong password is reported", async () => {
  const {
    page,
    mock: { state },
  } = await open({ expectErrors: true });
  await page.getByRole("heading", { level: 1 }).waitFor();
  state.world.isLocked = true;
  await page.reload();
  const loss = page.locator(".events li", { hasText: "4000 sessions were lost: heartbeats stopped" });
  await loss.getByText("Partly recovered 4000 ephemeral znodes were deleted; 3988 are back.").waitFor();
  assert.doesNotMatch(await loss.innerText(), /Ended|List the sessions/);
  assert.equal(await page.locator(".events code", { hasText: "sudo ostler events" }).count(), 1);
  await page.getByText("No such user?").click();
  await page.getByText("the owner of its data directory can run").waitFor();
  await page.getByRole("alert").filter({ hasText: "ostler.admins" }).getByRole("button", { name: "Log in" }).click();
  await page.getByLabel("User").fill("alice");
  await page.getByLabel("Password").fill("guess");
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("button", { name: "Log in" }).click();
  await dialog.getByText("Invalid user name or password").waitFor();
  await page.getByLabel("Password").fill("secret");
  await dialog.getByRole("button", { name: "Log in" }).click();
  await page.getByText("4,637 sessions lost in the last 24 hours").waitFor();
  await page.getByRole("button", { name: "Log out" }).waitFor();
});

test("an unreachable server is reported, and its last data stays until it recovers", async () => {
  const {
    page,
    mock: { port, stop },
  } = await open({ expectErrors: true });
  await page.getByRole("heading", { level: 1 }).waitFor();
  await stop();
  const alert = page.getByRole("alert").filter({ hasText: "Server 1, which serves this page, is not responding." });
  await alert.waitFor();
  await page.getByRole("heading", { level: 1, name: /^Last known state, at .*: Server 3 is unreachable/ }).waitFor();
  assert.equal(await alert.getByRole("link", { name: "10.0.0.2" }).count(), 1, "the other servers are linked");
  mock = await startMock("calm", port);
  await page.getByRole("heading", { level: 1, name: /^Healthy: 3 of 3 servers are up/ }).waitFor();
  await alert.waitFor({ state: "detached" });
});

test("polling stops while the page is hidden", async () => {
  mock = await startMock("storm");
  const { url } = mock;
  const page = await openPage(await browser.newContext());
  await page.clock.install();
  await page.goto(url);
  await page.getByRole("heading", { level: 1 }).waitFor();
  const show = (/** @type {boolean} */ isHidden) =>
    page.evaluate((hidden) => {
      Object.defineProperty(document, "hidden", { configurable: true, value: hidden });
      document.dispatchEvent(new Event("visibilitychange"));
    }, isHidden);
  await show(true);
  /** @type {string[]} */
  const requests = [];
  page.on("request", (request) => requests.push(request.url()));
  await page.clock.runFor(60_000);
  assert.deepEqual(requests, []);
  const answer = page.waitForResponse(/overview/);
  await show(false);
  await answer;
});

test("the tree supports the standard navigation keys", async () => {
  const { page } = await open({ at: "#/tree?path=/" });
  await page.getByRole("treeitem", { name: "app" }).waitFor();
  await page.getByRole("treeitem", { name: "/", exact: true }).focus();
  for (const key of ["ArrowDown", "ArrowRight"]) await page.keyboard.press(key);
  await page.getByRole("treeitem", { name: "config" }).first().waitFor();
  for (const key of ["ArrowDown", "Enter"]) await page.keyboard.press(key);
  await page.getByRole("radio", { name: "JSON" }).waitFor();
  assert.match(page.url(), /path=\/app\/config$/);
});

test("a selected child beyond the first page is shown in the tree", async () => {
  const { page } = await open({ at: "#/tree?path=/queue/item-0000002500" });
  await page.getByRole("treeitem", { name: "item-0000002500", selected: true }).waitFor();
  await page.getByRole("button", { name: "2,900 more" }).waitFor();
});

/**
 * Returns the accessibility violations that axe finds.
 * @param {Page} page
 * @param {string[]} rules
 */
async function violationsOf(page, rules) {
  await page.evaluate(axe.source);
  return page.evaluate(async (runOnly) => {
    const { violations } = await /** @type {typeof axe} */ (/** @type {any} */ (globalThis).axe).run({ runOnly });
    return violations.map(({ id, nodes }) => `${id}: ${nodes.map(({ html, any }) => `${html} ${any[0]?.message ?? ""}`).join("\n")}`);
  }, rules);
}

test("every view is accessible, in light and dark", async () => {
  const { page } = await open();
  for (const view of VIEWS) {
    await visit(page, view);
    await page.emulateMedia({ colorScheme: "light" });
    assert.deepEqual(await violationsOf(page, ["wcag2a", "wcag2aa", "wcag21aa", "best-practice"]), [], view);
    await page.emulateMedia({ colorScheme: "dark" });
    assert.deepEqual(await violationsOf(page, ["color-contrast"]), [], `${view}, dark`);
  }
});

test("no view is wider than a phone or a small window, also with long names", async () => {
  const strange = `#/tree?${new URLSearchParams({ path: `/strange/${STRANGE.at(-1)}` })}`;
  const tooWide = [];
  for (const [scenario, views] of Object.entries({ storm: [...VIEWS, strange], limits: ["#/", "#/events", "#/servers/2"] })) {
    const { page, mock } = await open({ scenario });
    mock.state.world.isLoggedIn = true;
    if (scenario === "limits") mock.state.world.user = { scheme: "x509", id: SUBJECT };
    for (const session of mock.state.world.sessions) session.identities = `x509:${SUBJECT}`;
    for (const view of views) {
      await visit(page, view);
      await page.locator(".who").waitFor();
      for (const width of [320, 360, 390, 768, 1024]) {
        await page.setViewportSize({ width, height: 800 });
        const excess = await page.evaluate(async () => {
          // Charts adapt to a new width in the next frame.
          await new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)));
          return document.documentElement.scrollWidth - document.documentElement.clientWidth;
        });
        if (excess) tooWide.push(`${scenario} ${view} at ${width}: ${excess}`);
      }
    }
    await mock.stop();
  }
  assert.deepEqual(tooWide, []);
});
