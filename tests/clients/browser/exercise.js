// What people do in the console, from the empty cluster to the deleted topic, in a real browser and with keys only.
//
// exercise.js CONSOLE CHROMIUM [DIRECTORY]: with a directory, each page is kept there as a picture.
//
// Where the cluster has to do something, a line on standard output says what, and the script goes on after a line on
// standard input.
"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");
const readline = require("node:readline");
const puppeteer = require("puppeteer-core");
const { missedRoutes } = require("./routes.js");

/** @typedef {import("puppeteer-core").Page} Page */
/** @typedef {import("puppeteer-core").KeyInput} Key */

const [, , CONSOLE, CHROMIUM, PICTURES] = process.argv;
const TIMEOUT = 120_000;
const POLLING = { polling: 100 };
const PHONE = { width: 390, height: 800 };
const DESK = { width: 1280, height: 800 };
const MARKUP = '<img src=x onerror="document.title=1">';
/** How the page must show the hostile client id and headers. */
const DRAWN = "<script>alert(1)</script>⟨U+202E⟩\"'&⟨U+0007⟩";

/** Each page compiles it anew, so it is the minified one. */
const AXE = fs.readFileSync(require.resolve("axe-core/axe.min.js"), "utf8");
/** The themes differ only in colours, and only these rules read colours. */
const COLOUR_RULES = ["color-contrast", "link-in-text-block"];
/**
 * A page lives for about a second here. Optimising its scripts, and starting a process for each page to keep the
 * last one for the button Back, would more than double the processor time.
 */
const THRIFTY = [
  "--js-flags=--max-lazy --no-opt --no-maglev",
  "--disable-features=BackForwardCache,SpareRendererForSitePerProcess,RenderDocument",
];

const lines = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();

/**
 * Has the test do something to the cluster, and returns its answer.
 * @param {string} request
 */
async function ask(request) {
  console.log(request);
  const { value, done } = await lines.next();
  assert(!done, `${request}: the test has ended`);
  return value;
}

/**
 * Waits until the page has this text.
 * @param {Page} page
 * @param {string} text
 */
const see = (page, text) =>
  page
    .waitForFunction((wanted) => document.body.innerText.includes(wanted), POLLING, text)
    .catch(async () => assert.fail(`no "${text}" in\n${await page.evaluate(() => document.body.innerText)}`));

/**
 * Presses Tab until the element has the focus.
 * @param {Page} page
 * @param {string} selector
 */
async function tabTo(page, selector) {
  await page.waitForSelector(selector);
  // The browser applies `autofocus` when it draws the page.
  await page.evaluate(() => new Promise(requestAnimationFrame));
  for (let presses = 0; presses < 200; presses++) {
    if (await page.evaluate((selector) => document.activeElement.matches(selector), selector)) return;
    await press(page, "Tab");
  }
  assert.fail(`Tab does not reach ${selector}`);
}

/**
 * @param {Page} page
 * @param {string} name
 * @param {string} text
 */
async function fill(page, name, text) {
  await tabTo(page, `[name="${name}"]`);
  await page.keyboard.type(text);
}

/**
 * @param {Page} page
 * @param {string} selector
 */
async function activate(page, selector) {
  await tabTo(page, selector);
  await press(page, "Enter");
}

/**
 * Presses a key and waits for the page that follows.
 * @param {Page} page
 * @param {Key} key
 */
const navigate = (page, key) => Promise.all([page.waitForNavigation(), press(page, key)]);

/**
 * @param {Page} page
 * @param {string} selector
 * @param {Key} key
 */
async function follow(page, selector, key = "Enter") {
  await tabTo(page, selector);
  await navigate(page, key);
}

/**
 * Makes the page believe that its tab is hidden, or visible again.
 * @param {Page} page
 * @param {boolean} value
 */
const setHidden = (page, value) =>
  page.evaluate((value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, value);

/**
 * @param {Page} page
 * @param {Key[]} keys
 */
async function press(page, ...keys) {
  for (const key of keys) await page.keyboard.press(key);
}

/** @type {string[]} What is wrong with pages. All are looked at before the test fails. */
const findings = [];
/** @type {string[]} The paths of the pages that were inspected. */
const inspected = [];

/**
 * Nothing serious for axe-core, in both themes; nothing wider than a phone.
 * @param {Page} page
 * @param {string} name
 */
async function inspect(page, name) {
  // A refresh must not replace elements while axe-core reads them.
  await setHidden(page, true);
  await page.evaluate(AXE);
  inspected.push(new URL(page.url()).pathname);
  for (const [theme, runOnly] of [["light"], ["dark", COLOUR_RULES]]) {
    await page.evaluate((theme) => (document.documentElement.dataset.theme = theme), theme);
    const options = { resultTypes: ["violations"], runOnly };
    const found = await page.evaluate(async (options) => (await window.axe.run(options)).violations, options);
    const serious = found.filter(({ impact }) => impact === "serious" || impact === "critical");
    const report = serious.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html).slice(0, 3).join("\n")}`);
    findings.push(...report.map((finding) => `${name}, ${theme}: ${finding}`));
    await keep(page, `${name}-${theme}`);
  }
  await page.setViewport(PHONE);
  const width = await page.evaluate(() => document.documentElement.scrollWidth);
  for (const theme of PICTURES ? ["light", "dark"] : []) {
    await page.evaluate((theme) => (document.documentElement.dataset.theme = theme), theme);
    await keep(page, `${name}-phone-${theme}`);
  }
  await page.setViewport(DESK);
  await setHidden(page, false);
  if (!(await page.title()).endsWith(" · Klamm")) findings.push(`${name} has run a script from its data`);
  if (width > PHONE.width) findings.push(`${name} is ${width} pixels wide on a phone`);
}

/**
 * @param {Page} page
 * @param {string} name
 */
async function keep(page, name) {
  if (PICTURES) await page.screenshot({ path: path.join(PICTURES, `${name}.png`) });
}

/**
 * Loads a page until it has this text. On a busy machine, a partition may be without a leader for a moment.
 * @param {Page} page
 * @param {string} address
 * @param {string} text
 */
async function open(page, address, text) {
  for (const deadline = Date.now() + TIMEOUT; ; ) {
    await page.goto(new URL(address, CONSOLE).href);
    const found = await page.evaluate(() => document.body.innerText);
    if (found.includes(text)) return;
    assert(Date.now() < deadline, `no "${text}" in\n${found}`);
    await new Promise((resolve) => setTimeout(resolve, 500));
  }
}

/**
 * The first topic and its first message.
 * @param {Page} page
 */
async function create(page) {
  await open(page, "/", "There is no topic yet");
  await inspect(page, "empty");
  await follow(page, 'a[href="/new-topic"]');
  await inspect(page, "new-topic");
  await fill(page, "name", "demo_1");
  await fill(page, "partitions", "2");
  await see(page, "klamm topic create demo_1 --partitions 2 --replication-factor 3");
  await navigate(page, "Enter");
  await open(page, "/topics/demo_1", "This topic is empty");
  await follow(page, 'a[href="/topics/demo_1/produce"]');
  await fill(page, "value", `{"id": 9007199254740993, "text": ${JSON.stringify(MARKUP)}}`);
  await fill(page, "key", MARKUP);
  await inspect(page, "produce");
  await follow(page, "form.tall button.main");
  await open(page, page.url(), "Sent: this is the record");
  await see(page, "9007199254740993");
  await inspect(page, "record");
  await activate(page, '[data-action="copy"]');
  await see(page, "Copied.");
  assert.match(await page.evaluate(() => navigator.clipboard.readText()), /"id": 9007199254740993/);
  await follow(page, 'a[href^="/topics/demo_1/produce?"]');
  const partition = () => page.$eval('[name="partition"]', (field) => field.value);
  assert.match(await partition(), /^[01]$/);
  await fill(page, "key", "other");
  assert.equal(await partition(), "", "a copy with another key keeps the partition");
}

/** @param {Page} page */
async function read(page) {
  await open(page, "/topics/demo_1", MARKUP);
  await activate(page, '[data-action="live"]');
  await see(page, "Live: new messages appear");
  // What arrives while the tab is hidden is shown afterwards.
  await setHidden(page, true);
  await ask("produce");
  await setHidden(page, false);
  await page.waitForFunction(() => document.querySelectorAll("#messages tbody tr").length === 21, POLLING);
  const isStatusAboveRows = () =>
    document.querySelector("#status").getBoundingClientRect().bottom <= document.querySelector("main").getBoundingClientRect().top;
  assert(await page.evaluate(isStatusAboveRows), "the status covers the page");
  await press(page, "Enter");
  await see(page, "Paused.");
  await open(page, "/topics/demo_1", "read 21 of 21");
  await inspect(page, "messages");
  await press(page, "j", "j", "j", "k");
  assert.match(await page.evaluate(() => document.activeElement.closest("tr").innerText), /message 18/);
  await press(page, "/");
  await page.keyboard.type("message 7");
  await navigate(page, "Enter");
  await open(page, page.url(), "1 found");
  await press(page, "j", "Enter");
  await see(page, DRAWN);
  await inspect(page, "opened");
  await activate(page, '.opened a[href$="as=hex"]');
  await see(page, "00000000  7b 22");
  await open(page, "/topics/demo_1?field=path&path=number&how=above&text=12", "7 found");
  for (let added = 0; added < 2; added++) await activate(page, '[data-action="add-condition"]');
  await activate(page, '.condition:last-child [data-action="remove-condition"]');
  await press(page, "Tab", "Tab");
  await page.keyboard.type("E 14");
  await navigate(page, "Enter");
  await open(page, page.url(), "1 found");
  await inspect(page, "conditions");
  await press(page, "?");
  await page.waitForSelector("dialog[open]");
  await press(page, "Escape", "g");
  await navigate(page, "t");
  await open(page, page.url(), "Name contains");
  await activate(page, 'button[data-star="demo_1"]');
  await follow(page, 'input[name="starred"]', "Space");
  await see(page, "demo_1");
  await inspect(page, "topics");
  await zones(page);
}

/**
 * Times are shown and typed in the browser's zone, or else in UTC.
 * @param {Page} page
 */
async function zones(page) {
  const shown = () => page.$eval("#messages time", (time) => [time.textContent, time.dateTime]);
  await page.emulateTimezone("Asia/Kolkata");
  await open(page, "/topics/demo_1?from=time&at=2001-02-03+04:05&columns=number", "Time (local)");
  const [local, utc] = await shown();
  assert(local.endsWith("+05:30") && Date.parse(local.replace(" ", "T")) === Date.parse(utc), `${local} is not ${utc}`);
  assert.equal(await page.$eval('[name="at"]', (field) => field.value), "2001-02-03 04:05Z");
  await activate(page, '[data-action="zone"]');
  assert.equal(`${(await shown())[0].replace(" ", "T")}Z`, utc);
  await press(page, "Enter");
  await page.locator('[name="at"]').fill("2001-02-03 04:05");
  await navigate(page, "Enter");
  assert.equal(new URL(page.url()).searchParams.get("at"), "2001-02-03 04:05+05:30");
  await open(page, "/topics/demo_1/empty?to=time&at=2101-02-03+04:05", "Time zone: local");
  assert.equal(await page.$eval('[name="at"]', (field) => field.value), "2101-02-03 04:05Z");
  await page.locator('[name="at"]').fill("2101-02-03 06:00");
  await navigate(page, "Enter");
  await see(page, "2101-02-03T00:30:00.000Z");
  await page.emulateTimezone();
}

/**
 * Two consumers share the partitions; then the group begins anew.
 * @param {Page} page
 */
async function share(page) {
  await ask("consume");
  await open(page, "/groups", "billing");
  await inspect(page, "groups");
  await open(page, "/group?id=billing", "demo_1");
  // The page is refreshed although a row has the focus.
  await press(page, "j");
  await page.waitForFunction(() => {
    const members = [...document.querySelectorAll("#members tbody tr")];
    return members.length === 2 && members.every(({ cells }) => cells[3].innerText === "1" && cells[4].innerText === "0");
  }, POLLING);
  await see(page, DRAWN);
  await see(page, "Recent rebalances");
  await see(page, "client.id=billing-1");
  await inspect(page, "group");
  await ask("leave");
  await page.waitForFunction(() => !document.querySelector("#members"), POLLING);
  assert(await page.evaluate(() => document.activeElement.matches("#group a")), "the focus was lost");
  await follow(page, 'a[href^="/group/reset"]');
  await fill(page, "topic", "demo_1");
  await follow(page, "#values button:not([data-action])");
  await see(page, "read again");
  await inspect(page, "reset");
  await follow(page, "button.danger");
  await see(page, "21 records");
}

/**
 * The pages of Access, and the changes, which share one template.
 * @param {Page} page
 */
async function previews(page) {
  const user = encodeURIComponent(MARKUP);
  const acl = `/access/acl?user=${user}&permission=allow&operation=read&on=topic/demo*&preview`;
  const quota = `/access/quota?user=${user}&quota=producer_byte_rate&value=1048576&preview`;
  for (const [name, address] of Object.entries({ acl, quota })) {
    await open(page, address, "What will change");
    await inspect(page, `change-${name}`);
    await follow(page, "#preview button");
  }
  for (const [name, address, text] of [
    ["quotas", "/access/quotas", "1.0 MiB/s"],
    ["rights", `/access/rights?user=${user}`, "read, describe"],
    ["change-removal", `/access/acl/remove?principal=User:${user}`, "removes 1 ACL"],
    ["change-user", `/access/user?user=${user}&preview`, "is created"],
    ["change-user-missing", "/access/user/delete?user=ben", "no SCRAM user"],
    ["change-empty", "/topics/demo_1/empty?to=latest", "deletes 21 records"],
    ["change-group", "/group/delete?id=billing", "loses its offsets"],
    ["change-broker", "/broker/setting?id=1&name=max.connection.creation.rate&value=9&preview", "lock you out"],
    ["change-level", "/schema/level?level=FULL&preview", "to full"],
    ["change-schema", "/schema/delete?subject=orders-value", "permanently"],
  ]) {
    await open(page, address, text);
    await inspect(page, name);
  }
}

/** @param {Page} page */
async function change(page) {
  for (const [tab, text] of Object.entries({ history: "Records per second", partitions: "Grow to", groups: "billing", settings: "Set by" })) {
    await open(page, `/topics/demo_1/${tab}`, text);
    await inspect(page, `topic-${tab}`);
  }
  await fill(page, "name", "retention.ms");
  await fill(page, "value", "18000000");
  await follow(page, 'button[value="set"]');
  await see(page, "klamm config set topic/demo_1 retention.ms=18000000");
  await follow(page, "#preview button");
  await see(page, "5 h");
  await follow(page, 'a[href="/topics/demo_1/delete"]');
  await see(page, "21 records will be gone");
  await inspect(page, "delete");
  await fill(page, "confirm", "demo");
  await follow(page, "button.danger");
  await see(page, "nothing was changed");
  await inspect(page, "error");
  await open(page, "/topics/demo_1/delete", "will be gone");
  await fill(page, "confirm", "demo_1");
  await follow(page, "button.danger");
  await see(page, "There is no topic yet");
  await open(page, "/deleted-topics", "demo_1");
  await inspect(page, "deleted-topics");
  await follow(page, 'a[href^="/deleted-topic?"]');
  await inspect(page, "deleted-topic");
  const { search } = new URL(page.url());
  for (const verb of ["undelete", "erase"]) {
    await open(page, `/deleted-topic/${verb}${search}`, "What will change");
    await inspect(page, verb);
  }
}

/**
 * The remaining pages, and the switch of the theme.
 * @param {Page} page
 */
async function others(page) {
  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  await open(page, "/nowhere", "no such page");
  const light = await background();
  await activate(page, '[data-action="theme"]');
  await open(page, "/schemas", "orders-value");
  assert.notEqual(await background(), light, "the choice outlasts the page");
  await activate(page, '[data-action="theme"]');
  assert.equal(await background(), light);
  await inspect(page, "schemas");
  await open(page, "/schema?subject=orders-value", "note");
  await inspect(page, "schema");
  await open(page, "/new-schema?subject=orders-value", "New schema");
  await inspect(page, "new-schema");
  await open(page, await ask("login"), "Password");
  await inspect(page, "login");
  await open(page, "/broker?id=1", "Log directories");
  await inspect(page, "broker");
  await open(page, "/access", "SCRAM users");
  await inspect(page, "access");
  await open(page, "/cluster", "Brokers up");
  await press(page, "/");
  await page.keyboard.type("bill");
  await navigate(page, "Enter");
  await open(page, page.url(), "Names with “bill”");
  await inspect(page, "search");
}

/**
 * Values that a careless page would run, round, garble or drop.
 * @param {Page} page
 */
async function odd(page) {
  await open(page, "/new-topic", "Create topic");
  await fill(page, "name", "odd");
  await fill(page, "settings", "max.message.bytes=8388608\nretention.ms=-1\nsegment.ms=7d");
  await see(page, "--config segment.ms=7d");
  await follow(page, "form.tall button.main");
  await ask("produce odd values");
  await open(page, "/topics/odd", "read 4 of 4");
  for (const text of [DRAWN, "ff fe 00", "-9223372036854775808", "5.0 MiB"]) await see(page, text);
  await press(page, "j", "Enter");
  await see(page, "Show all 5.0 MiB");
  await inspect(page, "odd");
}

/**
 * A dead letter leads to its record, which is sent again with the example of a schema.
 * @param {Page} page
 */
async function deadLetter(page) {
  await ask("write a dead letter");
  await open(page, "/group/replay?id=workers", "1–1 of 1");
  await inspect(page, "replay");
  await open(page, "/topics/dlq.odd/record?p=0&o=0", "This is the dead letter of");
  await inspect(page, "dead-letter");
  await follow(page, ".record .notice a");
  await follow(page, 'a[href^="/topics/odd/produce?"]');
  await fill(page, "value_subject", "orders-value");
  await follow(page, 'button[value="example"]');
  await activate(page, '[data-action="use-example"]');
  assert.deepEqual(JSON.parse(await page.evaluate(() => document.activeElement.value)), { id: 1, note: "text" });
  await inspect(page, "example");
}

/**
 * The page of the cluster stays open while a node dies and comes back. It may list other problems at any time: the
 * machine's disk may be nearly full, and leaders may have moved.
 * @param {Page} page
 */
async function lose(page) {
  await open(page, "/cluster", "3 of 3");
  const lost = await ask("kill");
  await see(page, `If node ${lost} will not return`);
  await see(page, "Spread of data and leaders");
  await see(page, "with a replica out of sync");
  const listed = await page.$eval("#problems", (list) => list.innerText);
  assert.match(listed, /^[^`]*Cause[^`]*Evidence[^`]*Remedy[^`]*start node[^`]*Otherwise[^`]*$/);
  assert.doesNotMatch(listed, /is offline|under-replicated|klamm node remove/);
  await activate(page, "#problems details:last-child summary");
  // A refresh replaces the whole part if a line comes or goes. The fold must stay open.
  const line = await page.evaluateHandle(() => document.querySelector("#cluster").appendChild(document.createElement("p")));
  await page.waitForFunction((added) => !added.isConnected, POLLING, line);
  await see(page, `klamm node remove ${lost}`);
  const wraps = (label) => {
    const text = document.createRange();
    text.selectNodeContents(label);
    return text.getClientRects().length > 1;
  };
  assert(!(await page.$eval("#problems dt:last-of-type", wraps)), "the label Otherwise wraps");
  await page.waitForFunction((id) => /^\d/.test(document.querySelectorAll("tbody.rows tr")[id - 1].cells[6].innerText), POLLING, lost);
  await inspect(page, "cluster");
  await open(page, "/partitions?state=under-replicated", "Out of sync");
  await inspect(page, "partitions");
  await open(page, "/cluster", "2 of 3");
  await activate(page, ".samples summary");
  await see(page, "Time zone: local");
  await inspect(page, "chart-table");
  await ask("restart");
  await see(page, "3 of 3");
}

/** @param {Page} page */
async function mirrors(page) {
  await ask("mirror");
  await open(page, "/mirrors", "Failed partitions");
  await see(page, DRAWN);
  await inspect(page, "mirrors");
}

/**
 * Stop ends a search that waits for a broker: in the browser, and in the console.
 * @param {Page} page
 */
async function stop(page) {
  const address = `${await ask("large cluster")}/topics/topic-00000`;
  await open(page, address, "Go on");
  await fill(page, "text", "nowhere");
  await ask("hold fetches");
  await press(page, "Enter");
  await ask("wait for a fetch");
  // Puppeteer cannot read a page while the next one is requested. Stop follows the button Search.
  await press(page, "Tab", "Tab", "Enter");
  await ask("wait for its end");
  await see(page, "The search was stopped.");
  assert.equal(page.url(), address);
  assert(await page.evaluate(() => document.activeElement.matches('[name="text"]')), "the focus was lost");
  await page.waitForSelector('[data-action="stop"]', { hidden: true });
}

/**
 * A page whose data has not arrived says so, and fills in by itself.
 * @param {Page} page
 */
async function fillIn(page) {
  await ask("hold groups");
  await open(page, `${await ask("large cluster")}/groups`, "Loading…");
  await inspect(page, "loading");
  await ask("release");
  await see(page, "1–50 of 301");
  await see(page, "Still loading: topics and lags");
  await inspect(page, "groups-loading");
  await see(page, "2,099,980");
  assert.equal(await page.$eval("#status", (status) => status.textContent), "");
}

/**
 * The pages of Kafka Connect, with a mock of a worker.
 * @param {Page} page
 */
async function connectors(page) {
  for (const [name, address, text] of [
    ["connectors", "/connect", "1 task failed"],
    ["connector", "/connector?name=broken", "no file for pin"],
    ["connector-edit", "/connector/edit?name=broken", "Remove secrets"],
    ["connector-action", "/connector/action?name=broken&do=delete", "What will change"],
    ["connector-import", "/connect/import", "only the settings"],
    ["connector-offsets", "/connector/offsets?name=archive", "orders-0"],
    ["offsets-move", "/connector/offsets/move?name=archive", "Time, offset or number"],
    ["offsets-edit", "/connector/offsets/edit?name=broken", "The plug-in defines these"],
    ["offsets-reset", "/connector/offsets/reset?name=archive", "Stop it first"],
    ["plugins", "/connect/plugins", "FileConnector"],
    ["new-connector", "/new-connector?plugin=com.example.FileConnector", "More settings"],
  ]) {
    await open(page, address, text);
    await inspect(page, name);
  }
}

async function main() {
  if (PICTURES) fs.mkdirSync(PICTURES, { recursive: true });
  const browser = await puppeteer.launch({
    executablePath: CHROMIUM,
    args: ["--no-sandbox", "--disable-gpu", ...THRIFTY],
    timeout: TIMEOUT,
  });
  try {
    const page = await browser.newPage();
    page.setDefaultTimeout(TIMEOUT);
    // During a transition, axe-core would measure the contrast of colours between the two themes.
    await page.emulateMediaFeatures([
      { name: "prefers-reduced-motion", value: "reduce" },
      { name: "prefers-color-scheme", value: "light" },
    ]);
    await browser.defaultBrowserContext().overridePermissions(CONSOLE, ["clipboard-read", "clipboard-sanitized-write"]);
    const problems = [];
    page.on("pageerror", (error) => problems.push(String(error)));
    page.on("dialog", (dialog) => problems.push(`a dialog: ${dialog.message()}`));
    await page.setViewport(DESK);
    const parts = [create, read, share, previews, change, others, connectors, odd, deadLetter, lose, mirrors, stop, fillIn];
    for (const part of parts) await part(page);
    findings.push(...missedRoutes(inspected).map((route) => `${route} was not inspected`));
    assert.deepEqual([...problems, ...findings], []);
    console.log("done");
  } finally {
    // Closing it in order may wait for a page that does not answer.
    browser.process()?.kill("SIGKILL");
  }
}

main().then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
