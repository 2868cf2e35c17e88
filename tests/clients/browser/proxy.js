// A user works with consoles behind nginx. KLAMM_SETUPS lists their addresses, which all have the host ops.test.
//
// proxy.js CONSOLE CHROMIUM [PICTURES]
"use strict";

const assert = require("node:assert/strict");
const path = require("node:path");
const puppeteer = require("puppeteer-core");

/** @typedef {import("puppeteer-core").Page} Page */
/** @typedef {{ url: string, password: string | null, works: boolean }} Setup */

const [, , , CHROMIUM, PICTURES] = process.argv;
const TIMEOUT = 180_000;

/**
 * @param {Page} page
 * @param {string} selector
 */
const press = async (page, selector) => (await Promise.all([page.waitForNavigation(), page.click(selector)]))[0];

/** @param {Page} page */
const text = (page) => page.$eval("body", (body) => body.innerText);

/**
 * Logs in if necessary, and creates a topic. Returns the status of the first refusal, or of the last page.
 * @param {Page} page
 * @param {Setup} setup
 * @param {string} topic
 */
async function create(page, { url, password }, topic) {
  let response = await page.goto(`${url}/new-topic`);
  if (response.ok() && password) {
    await page.type('[name="user"]', "anna");
    await page.type('[name="password"]', password);
    response = await press(page, "button.main");
  }
  if (!response.ok()) return response.status();
  await page.type('#change [name="name"]', topic);
  return (await press(page, "#change button.main")).status();
}

/**
 * Uses what the script of the pages requests by itself: the live stream, a record in place, a key, and a star.
 * @param {Page} page
 * @param {Setup} setup
 * @param {string} topic
 */
async function work(page, { url, password }, topic) {
  assert.equal(page.url(), `${url}/topics/${topic}`, await text(page));
  await page.click('[data-action="live"]');
  await page.waitForFunction(() => document.querySelector("#status").textContent.startsWith("Live:"));
  const value = '<a href="/topics">';
  await page.evaluate(
    async (address, value) => {
      const produce = new DOMParser().parseFromString(await (await fetch(address)).text(), "text/html");
      const form = produce.querySelector("#change");
      form.querySelector('[name="value"]').value = value;
      await fetch(form.getAttribute("action"), { method: "POST", body: new URLSearchParams(new FormData(form)) });
    },
    `${url}/topics/${topic}/produce`,
    value,
  );
  await (await page.waitForSelector("a[data-opens]", { visible: true })).click();
  const copy = await page.waitForSelector('.opened [data-action="copy"]');
  assert.equal(await copy.evaluate(async (button) => (await fetch(button.dataset.source)).text()), value);

  await Promise.all([page.waitForNavigation(), page.keyboard.type("gt")]);
  assert.equal(page.url(), `${url}/topics`);
  await (await page.waitForSelector(`[data-star="${topic}"]`)).click();
  await page.reload();
  await page.waitForSelector(`[data-star="${topic}"][aria-pressed="true"]`);
  if (!password) return;
  await press(page, ".user button");
  assert.equal(page.url(), `${url}/login`);
}

async function main() {
  const args = ["--no-sandbox", "--disable-gpu", "--disable-background-networking", "--no-proxy-server", "--host-resolver-rules=MAP ops.test 127.0.0.1"];
  const browser = await puppeteer.launch({ executablePath: CHROMIUM, args, acceptInsecureCerts: true, timeout: TIMEOUT });
  try {
    for (const [number, setup] of JSON.parse(process.env.KLAMM_SETUPS).entries()) {
      // Cookies do not depend on the port.
      const context = await browser.createBrowserContext();
      const page = await context.newPage();
      page.setDefaultTimeout(TIMEOUT);
      await page.emulateTimezone("Asia/Kolkata");
      const failed = [];
      page.on("response", (response) => response.status() >= 400 && failed.push(response.url()));
      page.on("pageerror", (error) => failed.push(String(error)));
      const status = await create(page, setup, `topic-${number}`);
      assert.equal(status, setup.works ? 200 : 403, `${setup.url}: ${await text(page)}`);
      if (PICTURES) await page.screenshot({ path: path.join(PICTURES, `proxy-${number}.png`) });
      if (setup.works) {
        await work(page, setup, `topic-${number}`);
        assert.deepEqual(failed, [], setup.url);
      } else assert.match(await text(page), /--public-url[^]*proxy_set_header Host \$http_host;/);
      await context.close();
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
