// Finds every form of the console by following links, and treats each as a hasty user does: edits a field after the
// preview, makes the change in a second tab, submits twice, and goes back.
//
// forms.js CONSOLE CHROMIUM
//
// A new form is found by itself, and fails this test if no link leads to it. If its defaults change nothing, add a
// value to SAMPLES. For each line on standard output, the test answers with the number of effects so far.
"use strict";

const assert = require("node:assert/strict");
const readline = require("node:readline");
const puppeteer = require("puppeteer-core");
const { changeRoutes } = require("./routes.js");

/** @typedef {import("puppeteer-core").Page} Page */
/** @typedef {{ action: string, fields: [string, string][] }} Request A form as the browser would send it. */
/**
 * @typedef {object} Step A page of a change.
 * @property {boolean} hasPreview Whether the change has a preview.
 * @property {boolean} isLast Whether the button makes the change.
 * @property {string} button The selector of the button that goes on.
 * @property {Request} request What that button sends.
 * @property {[string, string][]} edits Another value for each field.
 */

const [, , CONSOLE, CHROMIUM] = process.argv;
const TIMEOUT = 120_000;
const FORM = 'main form[method="post"]';

/** What to type, by the label of a field. */
const SAMPLES = {
  Name: "fresh",
  User: "anna",
  Resources: "topic/accounts",
  "Limit on each broker": "1048576",
  Setting: "compression.type",
  Value: "gzip",
  Schema: '"long"',
  Level: "FULL",
  file: "other.txt",
  JSON: '{"name": "imported", "connector.class": "com.example.FileConnector", "file": "a"}',
  Offsets: '{"offsets": [{"partition": {"file": "a"}, "offset": {"position": 0}}]}',
};
/** These forms come last, since they remove what the others need or have made. */
const REMOVES = /\/(delete|remove|erase|empty|action)$/;
/** With the topic go the offsets of its groups. */
const LAST = "/topics/{name}/delete";
/** Streams and files are no pages. A restart leaves no state that could make a second one void. */
const UNFOLLOWED = /\/(live|export|download)\?|do=restart/;

const lines = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();

async function effects() {
  console.log("effects");
  return Number((await lines.next()).value);
}

/**
 * Follows the first link of each shape. Runs in the browser.
 * @param {string} selector
 * @param {string} unfollowed
 * @returns {Promise<{ address: string, action: string }[]>} The pages with a form, and the path to which it goes.
 */
async function crawl(selector, unfollowed) {
  const load = async (/** @type {URL} */ url) => {
    for (;;) {
      const page = new DOMParser().parseFromString(await (await fetch(url)).text(), "text/html");
      if (!page.querySelector("[data-loading]")) return { url, page };
      // Leaves the processor to the load.
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  };
  // Pages load at the same time, and are read in the order of their links.
  // The order of the groups by their lag would depend on the moment.
  const queue = ["/topics", "/groups?sort=name"].map((path) => load(new URL(path, location.href)));
  const seen = new Map();
  const found = [];
  for (const loading of queue) {
    const { url, page } = await loading;
    const form = page.querySelector(selector);
    if (form) found.push({ address: url.href, action: new URL(form.getAttribute("action"), url).pathname });
    for (const link of page.querySelectorAll("a[href]")) {
      const next = new URL(link.getAttribute("href").split("#")[0], url);
      const shape = `${next.pathname.replace(/^\/topics\/[^/]+/, "/topics/*")}?${[...next.searchParams.keys()]} ${next.searchParams.get("do")}`;
      const known = seen.get(shape) ?? new Set();
      // Groups and connectors of different kinds have different links.
      const most = { "/group": 2, "/connector": 5, "/connector/offsets": 5 }[next.pathname] ?? 1;
      if (known.size === most || known.has(next.href) || new RegExp(unfollowed).test(next.href)) continue;
      seen.set(shape, known.add(next.href));
      queue.push(load(next));
    }
  }
  return found;
}

/**
 * Fills in the form, or else only its confirmation, and describes it. Runs in the browser.
 * @param {string} selector
 * @param {Record<string, string>} samples
 * @returns {Step}
 */
function fill(selector, samples) {
  const form = document.querySelector(selector);
  const within = form.querySelector("#preview") ?? form;
  for (const field of within.querySelectorAll("input:not([type=hidden], [type=checkbox]), select, textarea")) {
    const label = field.closest("label");
    const sample = field.name === "confirm" ? label.querySelector("strong").textContent : samples[label.firstChild.textContent.trim()];
    if (sample) field.value = sample;
    else if (field.required && !field.value) field.value = "1";
  }
  // A list from which nothing is chosen yet.
  const box = within.querySelector('[name="operation"][type=checkbox], [name="record"]');
  if (box) box.checked = true;

  const hasPreview = !form.matches("#change:not(.change)");
  const isLast = !hasPreview || form.querySelector('[name="step"]') !== null;
  const button = !hasPreview ? "button.main" : isLast ? '[name="step"]' : 'button:not([type="button"])';
  const edits = [...form.querySelectorAll("#values > :not(details) :is(input, select, textarea)")].map((field) => {
    if (field.type === "checkbox") return [field.name, field.checked ? "" : field.value];
    return [field.name, field.options ? [...field.options].find((option) => !option.selected).value : `${field.value}1`];
  });
  const request = { action: form.getAttribute("action"), fields: [...new FormData(form, form.querySelector(button))] };
  return { hasPreview, isLast, button, request, edits: hasPreview ? edits : [] };
}

/**
 * Sends a form without leaving the page.
 * @param {Page} page
 * @param {Request} sent
 * @returns {Promise<string | number>} The address of the result, or the status of a refusal.
 */
const send = (page, sent) =>
  page.evaluate(async ({ action, fields }) => {
    const response = await fetch(action, { method: "POST", body: new URLSearchParams(fields) });
    return response.redirected ? response.url : response.status;
  }, sent);

// This script uses `evaluate` only: for `$` and its like, Puppeteer installs a library in every new page.

/**
 * @param {Page} page
 * @param {string} button
 */
const press = (page, button) => Promise.all([page.waitForNavigation(), page.evaluate((selector) => document.querySelector(selector).click(), `${FORM} ${button}`)]);

/**
 * @param {Page} page
 * @param {string} problem
 */
const fail = async (page, problem) => assert.fail(`${problem}: ${await page.evaluate(() => document.querySelector("main").innerText)}`);

/**
 * Goes up to the last step of a change.
 * @param {Page} page
 * @param {string} address
 * @returns {Promise<Step & { early?: Request }>} The last step, and the request for its preview.
 */
async function prepare(page, address) {
  await page.goto(address);
  const first = await page.evaluate(fill, FORM, SAMPLES);
  if (first.isLast) return first;
  await press(page, first.button);
  const last = await page.evaluate(fill, FORM, SAMPLES);
  if (!last.isLast) await fail(page, "no preview");
  return { ...last, early: first.request };
}

/**
 * No edit of a field leaves the confirmation valid, whether the page's script runs or not.
 * @param {Page} page
 * @param {Step} step
 */
async function editAfterPreview(page, { request, edits, button }) {
  const edit = async (/** @type {[string, string]} */ [name, value]) => {
    const fields = request.fields.filter(([other]) => other !== name).concat([[name, value]]);
    const result = await send(page, { ...request, fields });
    assert(result >= 400, `after an edit of ${name}: ${result}`);
  };
  await Promise.all([...new Map(edits)].map(edit));
  if (edits.length === 0) return;
  const isLeft = await page.evaluate((selector) => {
    document.querySelector("#values :is(input, select, textarea)").dispatchEvent(new Event("input", { bubbles: true }));
    return document.querySelector(selector) !== null;
  }, button);
  assert(!isLeft, "an edit leaves the button that confirms");
}

/**
 * @param {Page[]} tabs
 * @param {string} address
 */
async function misuse([first, second], address) {
  const [before, old, { request: repeated, button }] = await Promise.all([effects(), prepare(first, address), prepare(second, address)]);
  const unknown = await send(first, { ...old.request, fields: [...old.request.fields, ["unheard-of", "1"]] });
  assert.equal(unknown, 400, "an unknown field");
  await editAfterPreview(first, old);
  assert.equal(await effects(), before, "a void confirmation had an effect");

  const [result] = await Promise.all([send(first, repeated), press(second, button)]);
  if (result !== second.url()) await fail(second, `submitted twice, with the results ${result} and ${second.url()}`);

  // The browser stores no page, so it cannot show a preview that was the response to a form.
  await second.goBack().catch((error) => assert.match(error.message, /ERR_CACHE_MISS/));
  assert.equal(await send(first, repeated), result, "submitted again after going back");

  if (old.hasPreview) {
    const late = await send(first, old.request);
    assert(late >= 400, `confirmed after the change in the second tab: ${late}`);
    // The form was filled in from a state that is gone, so it must not get a new preview either.
    if (old.early?.fields.some(([name, value]) => name === "origin" && value)) assert.equal(await send(first, old.early), 409);
  }
  assert((await effects()) <= before + 1, "the change was made twice");
}

/**
 * Opens a tab that is in no window. Updating a window takes most of the processor time of a navigation.
 * @param {import("puppeteer-core").Browser} browser
 * @param {string} name
 * @returns {Promise<Page>}
 */
async function openTab(browser, name) {
  const url = `about:blank#${name}`;
  const session = await browser.target().createCDPSession();
  await session.send("Target.createTarget", { url, hidden: true, background: true });
  return (await browser.waitForTarget((target) => target.url() === url, { timeout: TIMEOUT })).asPage();
}

async function main() {
  const args = ["--no-sandbox", "--disable-gpu", "--disable-background-networking", "--js-flags=--max-lazy --no-opt --no-maglev"];
  args.push("--disable-features=BackForwardCache,SpareRendererForSitePerProcess,RenderDocument,WebUIOmniboxPopup,WebUIOmniboxAimPopup");
  const browser = await puppeteer.launch({ executablePath: CHROMIUM, args, timeout: TIMEOUT, networkEnabled: false, issuesEnabled: false });
  try {
    const tabs = await Promise.all(["first", "second"].map((name) => openTab(browser, name)));
    tabs.forEach((tab) => tab.setDefaultTimeout(TIMEOUT));
    await tabs[0].goto(CONSOLE);
    const routes = changeRoutes().sort((one, other) => Number(one.route === LAST) - Number(other.route === LAST) || one.route.localeCompare(other.route));
    assert(routes.length > 20, "the routes are declared in another way than this script expects");
    for (const removes of [false, true]) {
      const found = await tabs[0].evaluate(crawl, FORM, UNFOLLOWED.source);
      for (const { route, pattern } of routes.filter(({ route }) => REMOVES.test(route) === removes)) {
        // The address with the most parameters has the form that begins with an existing thing.
        const size = (/** @type {string} */ address) => [...new URL(address).searchParams].length;
        const addresses = found.filter(({ action }) => pattern.test(action)).map(({ address }) => address);
        assert(addresses.length > 0, `no link leads to a form for ${route}`);
        // The parameter `do` chooses among changes that share a route.
        const chosen = new Map(addresses.reverse().sort((one, other) => size(one) - size(other)).map((one) => [new URL(one).searchParams.get("do"), one]));
        for (const address of [...chosen.values()].reverse()) await misuse(tabs, address).catch((cause) => Promise.reject(new Error(address, { cause })));
      }
    }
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
