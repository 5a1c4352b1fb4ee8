// Browser tests of the console against the mock server.
import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import axe from "axe-core";
import { launch, openPage } from "./browser.js";
import { startMock } from "./mock/server.js";
import { STRANGE } from "./mock/tree.js";

/** @import { Browser, BrowserContextOptions, Page } from "playwright-core" */

const VIEWS = ["#/", "#/sessions?show=lost", "#/sessions/0x10000003a0b0001", "#/tree?path=/app/config", "#/hot", "#/members"];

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
  await page.getByRole("heading", { level: 1, name: "Server 3 is down. One more failure loses the quorum." }).waitFor();
  await page.getByText("4000 sessions from 10.1.7.0/24 were lost").waitFor();
  await page.getByText("3,988 of 4,000 clients reconnected").waitFor();
  assert.equal(await page.locator(".ensemble tbody tr").count(), 3);
  assert.deepEqual(errors, []);
});

test("a mass loss links to its sessions, and each to its explanation", async () => {
  const { page, errors } = await open();
  await page.getByText("4000 sessions from 10.1.7.0/24 were lost").click();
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

test("global search opens session ids, paths and client addresses", async () => {
  const { page, errors } = await open();
  for (const [text, place] of [
    ["0x10000003A0B0001", "#/sessions/0x10000003a0b0001"],
    // kazoo logs decimal numbers.
    [String(0x10000003a0b0002n), "#/sessions/0x10000003a0b0002"],
    ["/app/config/", "#/tree?path=/app/config"],
    ["10.1.7.60", "#/sessions?show=all&text=10.1.7.60"],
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
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("modified concurrently").waitFor();
  assert.equal(await page.getByRole("dialog").getByRole("textbox").inputValue(), "mine", "the input is preserved");
  assert.equal(String(node.data), "theirs");
});

test("an edit keeps the line endings of a text", async () => {
  const {
    page,
    mock: { state },
  } = await open({ at: "#/tree?path=/app/lines" });
  const node = state.world.tree.add("/app/lines", "one\r\ntwo\r\n");
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByRole("dialog").getByRole("textbox").pressSequentially("!");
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
  await page.getByRole("alert").filter({ hasText: "ostler.admins" }).getByRole("button", { name: "Log in" }).click();
  await page.getByLabel("User").fill("alice");
  await page.getByLabel("Password").fill("guess");
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("button", { name: "Log in" }).click();
  await dialog.getByText("Invalid user name or password").waitFor();
  await page.getByLabel("Password").fill("secret");
  await dialog.getByRole("button", { name: "Log in" }).click();
  await page.getByText("4000 sessions from 10.1.7.0/24 were lost").waitFor();
  await page.getByRole("button", { name: "Log out" }).waitFor();
});

test("an unreachable server is reported, and its last data stays until it recovers", async () => {
  const {
    page,
    mock: { port, stop },
  } = await open({ expectErrors: true });
  await page.getByRole("heading", { level: 1 }).waitFor();
  await stop();
  const alert = page.getByRole("alert").filter({ hasText: "This server has been unreachable since" });
  await alert.waitFor();
  await page.getByRole("heading", { level: 1, name: "Server 3 is down" }).waitFor();
  assert.equal(await alert.getByRole("link", { name: "10.0.0.2" }).count(), 1, "the other servers are linked");
  mock = await startMock("calm", port);
  await page.getByRole("heading", { level: 1, name: "Healthy: 3 of 3 servers are up" }).waitFor();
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

test("no view is wider than a phone or a small window", async () => {
  for (const width of [390, 1024]) {
    const { page } = await open({ options: { viewport: { width, height: 800 } } });
    for (const view of [...VIEWS, `#/tree?${new URLSearchParams({ path: `/strange/${STRANGE.at(-1)}` })}`]) {
      await visit(page, view);
      const excess = await page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);
      assert.equal(excess, 0, `${view} at ${width}`);
    }
    await mock?.stop();
  }
});
