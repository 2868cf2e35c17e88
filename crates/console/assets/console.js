// The console works without this script. It adds: the theme, fresh tables, messages that open in place, the live tail,
// and keys. All text comes from the server as escaped HTML; nothing here makes markup of data.

/** @typedef {"light" | "dark" | null} Theme `null` follows the system. */

/** The path prefix of the pages, without a final slash. It is empty unless a reverse proxy serves them under one. */
const PREFIX = new URL(".", /** @type {HTMLScriptElement} */ (document.currentScript).src).pathname.slice(0, -1);

/** @param {Theme} theme */
function setTheme(theme) {
  if (theme) document.documentElement.dataset.theme = theme;
  else delete document.documentElement.dataset.theme;
}

// Before the page is drawn, so that it does not flash.
setTheme(/** @type {Theme} */ (localStorage.getItem("theme")));

/**
 * @param {string} selector
 * @param {ParentNode} [within]
 * @returns {HTMLElement | null}
 */
const find = (selector, within = document) => within.querySelector(selector);

/**
 * Gets a page of the console.
 * @param {string} url
 * @param {string} [known] The tag of the last response. The browser stores no page, so it cannot send that itself.
 * @returns {Promise<{ response: Response, page: Document }>}
 */
async function load(url, known) {
  const response = await fetch(url, { headers: known ? { "if-none-match": known } : {}, redirect: "manual" });
  return { response, page: parse(await response.text()) };
}

/**
 * The console answers with its login page then, and an OAuth proxy with its provider's or with a refusal, which lacks
 * the console's headers.
 * @param {Response} response
 */
const hasSessionEnded = (response) =>
  response.type === "opaqueredirect" || response.status === 401 || (response.status === 403 && !response.headers.has("content-security-policy"));

/** @param {string} html */
function parse(html) {
  const page = new DOMParser().parseFromString(html, "text/html");
  showTimes(page);
  return page;
}

const showsUtc = () => localStorage.getItem("zone") === "utc";

/**
 * How far the browser's zone is from UTC at that time, as `+02:00`.
 * @param {Date} date
 */
function offsetAt(date) {
  const minutes = -date.getTimezoneOffset();
  return (minutes < 0 ? "-" : "+") + new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
}

/**
 * Shows times in the chosen zone. A local time has its offset, so every field takes a copy of it.
 * @param {ParentNode} within
 */
function showTimes(within) {
  for (const time of within.querySelectorAll("time")) {
    const date = new Date(time.dateTime);
    if (Number.isNaN(date.getTime())) continue;
    const shift = showsUtc() ? 0 : date.getTimezoneOffset() * 60_000;
    const text = new Date(date.getTime() - shift).toISOString().replace("T", " ").replace("Z", "");
    time.title = time.dateTime;
    if (time.dataset.clock !== undefined) {
      time.textContent = text.slice(11, 11 + (time.textContent ?? "").length);
      continue;
    }
    time.textContent = shift ? text + offsetAt(date) : text;
    time.toggleAttribute("data-local", shift !== 0);
  }
  for (const button of within.querySelectorAll('[data-action="zone"]')) button.textContent = showsUtc() ? "UTC" : "local";
}

function switchZone() {
  if (showsUtc()) localStorage.removeItem("zone");
  else localStorage.setItem("zone", "utc");
  showTimes(document);
}

/**
 * Adds a zone to the times in form fields that have none, since the server would take them for UTC.
 * @param {boolean} isUtc
 */
function addZones(isUtc) {
  const fields = 'input[name="at"]:not([type="hidden"]), .condition:has([value="time"]:checked):has([data-order]:checked) [name="text"]';
  for (const field of /** @type {NodeListOf<HTMLInputElement>} */ (document.querySelectorAll(fields))) {
    const [, year, month, day, clock = "00:00"] = field.value.trim().match(/^(\d{4})-(\d\d?)-(\d\d?)(?:[ T]+([\d:.]+))?$/) ?? [];
    if (!year) continue;
    const [hour, minute] = clock.split(":");
    const date = new Date(Number(year), Number(month) - 1, Number(day), Number(hour), Number(minute));
    const padded = `${year}-${month}-${day} ${clock}`.replace(/(?<=[- :])\d\b/g, "0$&");
    if (!Number.isNaN(date.getTime())) field.value = `${padded}${isUtc ? "Z" : offsetAt(date)}`;
  }
}

/** @param {string} text */
function say(text) {
  const status = find("#status");
  if (status && status.textContent !== text) status.textContent = text;
}

function switchTheme() {
  const isDark = matchMedia("(prefers-color-scheme: dark)").matches;
  const shown = document.documentElement.dataset.theme ?? (isDark ? "dark" : "light");
  const wanted = shown === "dark" ? "light" : "dark";
  // Back to the system's own: no choice is kept.
  const theme = wanted === (isDark ? "dark" : "light") ? null : wanted;
  if (theme) localStorage.setItem("theme", theme);
  else localStorage.removeItem("theme");
  setTheme(theme);
}

/**
 * Makes `old` equal to `fresh`. Unchanged nodes stay, with their focus, selection and scroll position.
 * @param {ChildNode} old
 * @param {ChildNode} fresh
 */
function patch(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  const children = [...fresh.childNodes];
  if (old.childNodes.length !== children.length || !old.cloneNode().isEqualNode(fresh.cloneNode())) old.replaceWith(fresh);
  else [...old.childNodes].forEach((child, index) => patch(child, children[index]));
}

/**
 * Opens the folds of `fresh` that are open in `old`. They are matched by their summaries, since they may have moved.
 * @param {Element} old
 * @param {Element} fresh
 */
function keepFolds(old, fresh) {
  const known = [...old.querySelectorAll("details")];
  for (const fold of fresh.querySelectorAll("details")) {
    const index = known.findIndex((one) => one.children[0].isEqualNode(fold.children[0]));
    if (index >= 0) fold.open = known.splice(index, 1)[0].open;
  }
}

/**
 * Updates the parts that are marked as fresh. The focus stays on its link, or else in its row.
 * @param {Document} page
 */
function update(page) {
  const focused = document.activeElement;
  const row = selectedRow();
  if (!find("#pending", page)) find("#pending")?.replaceWith(...page.querySelectorAll("#content > *"));
  for (const old of document.querySelectorAll("[data-fresh]")) {
    const fresh = page.getElementById(old.id);
    if (!fresh) continue;
    keepFolds(old, fresh);
    patch(old, fresh);
  }
  if (!focused || focused.isConnected) return;
  const controls = [...document.querySelectorAll("[data-fresh] :is(a, button)")];
  const same = controls.find((control) => control.cloneNode().isEqualNode(focused.cloneNode()));
  if (same instanceof HTMLElement) same.focus({ preventScroll: true });
  else if (row >= 0) select(row, { preventScroll: true });
}

const isLoading = () => find("[data-loading]") !== null;

/** Replaces the parts that are marked as fresh every few seconds, and sooner while they load. Hidden tabs rest. */
function keepFresh() {
  const isBroken = find("[data-retry]") !== null;
  let known = "";
  const schedule = (/** @type {number} */ delay) => {
    if (isBroken || find("[data-fresh], #pending")) setTimeout(refresh, delay);
  };
  const refresh = async () => {
    try {
      if (document.hidden) return;
      const { response, page } = await load(location.href, known);
      if (document.hidden) return;
      if (response.status === 304) return say("");
      if (hasSessionEnded(response) || (!response.ok && find("#pending"))) return location.reload();
      if (isBroken) {
        if (response.ok) location.reload();
        return;
      }
      if (response.ok) {
        known = response.headers.get("etag") ?? "";
        update(page);
      }
      const problem = find("#problem", page)?.textContent ?? response.statusText;
      if (!response.ok) say(`What you see is old: ${problem}. Trying again.`);
      else say("");
    } catch {
      say("The console does not answer. Is it still running? Trying again.");
    } finally {
      schedule(isLoading() ? 1000 : 3000);
    }
  };
  schedule(find("#pending, .age") ? 300 : 3000);
}

/**
 * @param {HTMLAnchorElement} link
 * @returns {Promise<HTMLElement | null>} The record, or the reason why it is missing.
 */
async function loadRecord(link) {
  try {
    const { response, page } = await load(link.href);
    if (hasSessionEnded(response)) location.reload();
    return find(".record, .empty", page);
  } catch {
    say("The console does not answer. Is it still running?");
    return null;
  }
}

/**
 * Shows an opened message as text or hex, without leaving the list.
 * @param {HTMLAnchorElement} link
 */
async function switchView(link) {
  const record = await loadRecord(link);
  if (!record) return;
  link.closest(".record")?.replaceWith(record);
  find('[aria-current="true"]', record)?.focus();
}

/**
 * A search may take seconds. The server ends it when the browser stops waiting.
 * @param {boolean} isRunning
 */
function showSearch(isRunning) {
  find('[data-action="stop"]')?.toggleAttribute("hidden", !isRunning);
  say(isRunning ? "Searching…" : "");
}

/**
 * Adds a blank condition to the search, or removes one.
 * @param {HTMLElement} button
 */
function changeConditions(button) {
  const list = /** @type {HTMLElement} */ (find("#conditions"));
  const removed = button.closest(".condition");
  if (removed) removed.remove();
  else {
    const added = /** @type {HTMLElement} */ (list.children[0].cloneNode(true));
    added.querySelectorAll("input").forEach((input) => (input.value = ""));
    added.querySelectorAll("select").forEach((select) => (select.selectedIndex = 0));
    list.append(added);
  }
  find('[data-action="add-condition"]')?.toggleAttribute("disabled", list.children.length >= Number(list.dataset.max));
  find(".condition:last-child select")?.focus();
}

/**
 * Puts a generated example into the field for the key or the value.
 * @param {HTMLElement} button
 */
function useExample(button) {
  const field = /** @type {HTMLInputElement} */ (find(`form.tall [name="${button.dataset.field}"]`));
  field.value = button.dataset.example ?? "";
  field.focus();
}

/**
 * Shows the values of a chart under the pointer. They come from its table, which has them for the keyboard too.
 * @param {PointerEvent} event
 */
function showReading(event) {
  const svg = /** @type {Element} */ (event.target).closest(".plot svg");
  for (const plot of document.querySelectorAll(".plot")) {
    let path = "";
    let text = "";
    if (svg instanceof SVGSVGElement && plot.contains(svg)) {
      const { left, width } = svg.getBoundingClientRect();
      const slot = Math.round(((event.clientX - left) / width) * svg.viewBox.baseVal.width);
      const figure = plot.parentElement ?? plot;
      const labels = figure.querySelectorAll("th");
      const cells = [...figure.querySelectorAll(`[data-slot="${slot}"] td`)];
      path = `M${slot} 0V100`;
      text = cells.map((cell, index) => `${index ? labels[index].textContent : ""} ${cell.textContent}`).join(" · ");
    }
    find(".cursor", plot)?.setAttribute("d", path);
    find(".reading", plot)?.replaceChildren(...(text ? [text] : []));
  }
}

/**
 * Takes the preview away once a field is edited. Without this script, the server refuses its confirmation.
 * @param {Event} event
 */
function voidPreview(event) {
  const preview = find("#preview");
  if (!preview || !(/** @type {Element} */ (event.target).closest("#values"))) return;
  const note = document.createElement("p");
  note.textContent = "You have changed a field. Choose Preview again to see what will change.";
  preview.replaceChildren(...preview.querySelectorAll("h2"), note);
  find("#values button:not([data-action])")?.classList.add("main");
}

/**
 * The copy of a record has the partition of its key, which is not that of another key.
 * @param {Event} event
 */
function forgetPartition(event) {
  const field = /** @type {HTMLInputElement} */ (event.target);
  const partition = field.name === "key" && field.form && find('[name="partition"][data-of-key]', field.form);
  if (partition instanceof HTMLInputElement && partition.value === partition.defaultValue) partition.value = "";
}

/** Keeps the command below the form for a new topic equal to the form. */
function showCreateCommand() {
  const command = find("#create-command");
  const form = command?.closest("form");
  if (!command || !form) return;
  const data = new FormData(form);
  const value = (/** @type {string} */ name) => String(data.get(name)).trim();
  const quoted = (/** @type {string} */ word) => (/^[\w.,=:-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  const name = value("name") || "NAME";
  const words = name.startsWith("-") ? [] : [name];
  if (value("partitions")) words.push("--partitions", value("partitions"));
  if (value("replicas")) words.push("--replication-factor", value("replicas"));
  for (const line of value("settings").split("\n")) {
    if (line.trim()) words.push("--config", line.trim().replace(/\s*=\s*/, "="));
  }
  // Such a name would be taken for an option.
  if (name.startsWith("-")) words.push("--", name);
  command.textContent = `klamm topic create ${words.map(quoted).join(" ")}`;
}

/**
 * Opens a message below its row, or closes it.
 * @param {HTMLAnchorElement} link
 */
async function toggleMessage(link) {
  const row = link.closest("tr");
  if (!row) return;
  const open = row.nextElementSibling;
  if (open?.classList.contains("opened")) {
    open.remove();
    link.setAttribute("aria-expanded", "false");
    return;
  }
  const record = await loadRecord(link);
  if (!record || row.nextElementSibling?.classList.contains("opened")) return;
  const cell = document.createElement("td");
  cell.colSpan = row.cells.length;
  cell.append(record);
  const opened = document.createElement("tr");
  opened.className = "opened";
  opened.append(cell);
  row.after(opened);
  link.setAttribute("aria-expanded", "true");
}

/** Rows that the live tail keeps. */
const LIVE_ROWS = 500;

/** @type {EventSource | null} */
let tail = null;

/** @type {{ button: HTMLElement, leftOut: number } | null} Set while Live is pressed. */
let live = null;

/** @type {{ search: string, next?: string }} The search whose newest hits the list has, and the offsets after them. */
const listed = { search: "" };

/** The search in the form, with the columns that the list has. */
function searchQuery() {
  const form = find("#search");
  if (!(form instanceof HTMLFormElement)) return "";
  const query = new URLSearchParams(/** @type {any} */ (new FormData(form)));
  query.set("columns", find('[name="columns"]', form)?.getAttribute("value") ?? "");
  const block = find('[data-action="live"]')?.dataset.block;
  if (block) query.set("block", block);
  return String(query);
}

/** @param {HTMLElement} button */
function toggleLive(button) {
  live = live ? null : { button, leftOut: 0 };
  if (live) addZones(showsUtc());
  // Between other rows and the new ones there would be a hole.
  if (live && (listed.next === undefined || listed.search !== searchQuery())) {
    Object.assign(listed, { search: searchQuery(), next: "" });
    find("#messages tbody")?.replaceChildren();
    find("#progress")?.remove();
  }
  button.setAttribute("aria-pressed", String(live !== null));
  say(live ? "Connecting…" : "Paused.");
  syncTail();
}

/** Has a stream open only while Live is pressed and the tab is visible. It continues after the newest row. */
function syncTail() {
  tail?.close();
  tail = null;
  const state = live;
  const list = find("#messages tbody");
  if (!state || !list || document.hidden) return;
  let missing = "";
  const report = () => {
    const leftOut = state.leftOut ? ` ${state.leftOut} came too fast; the list marks where.` : "";
    say(`Live: new messages appear at the top.${leftOut}${missing}`);
  };
  const stop = (/** @type {string} */ reason) => {
    toggleLive(state.button);
    say(`Stopped: ${reason}`);
  };
  tail = new EventSource(`${location.pathname}/live?${listed.search}&next=${listed.next}`);
  tail.addEventListener("open", () => {
    missing = "";
    report();
  });
  tail.addEventListener("missing", (event) => {
    missing = ` Left out until Live is started again: ${event.data}.`;
    report();
  });
  tail.addEventListener("rows", (event) => {
    state.leftOut += parseInt(event.data, 10);
    listed.next = event.lastEventId;
    // Rows parse only inside of a table.
    const page = parse(`<table>${event.data.replace(/^\d+/, "")}</table>`);
    if (!find("tr", page)) return;
    list.prepend(...page.querySelectorAll("tr"));
    find("#messages")?.removeAttribute("hidden");
    find("#nothing")?.remove();
    // It describes the rows that the page was loaded with.
    find("#progress")?.remove();
    while (list.children.length > LIVE_ROWS) list.lastElementChild?.remove();
    report();
  });
  tail.addEventListener("problem", (event) => stop(event.data));
  tail.addEventListener("error", () => {
    if (tail?.readyState !== EventSource.CLOSED) return say("Connecting…");
    stop("the console rejected the request. Search shows why.");
    load(`${PREFIX}/topics`).then(({ response }) => hasSessionEnded(response) && location.reload(), () => {});
  });
}

/**
 * Topics with a star are kept in a cookie, so that the server can list them alone.
 * @param {HTMLElement} button
 */
function toggleStar(button) {
  const name = button.dataset.star ?? "";
  const kept = document.cookie.match(/(?:^|; )klamm-stars=([^;]*)/)?.[1] ?? "";
  const names = new Set(kept.split("/").filter(Boolean));
  if (!names.delete(name)) names.add(name);
  document.cookie = `klamm-stars=${[...names].join("/")}; path=${PREFIX || "/"}; max-age=31536000; samesite=strict`;
  // Browsers ignore a cookie of more than 4 KB.
  if (document.cookie.includes(`klamm-stars=${[...names].join("/")}`)) button.setAttribute("aria-pressed", String(names.has(name)));
  else say("The browser cannot keep more stars.");
}

const rows = () => /** @type {HTMLElement[]} */ ([...document.querySelectorAll("tbody.rows > tr:not(.opened)")]);

/** The index of the row that has the focus, or -1. */
const selectedRow = () => rows().findIndex((row) => row.contains(document.activeElement));

/**
 * Moves the focus to a row, so that a screen reader reads it and Enter follows its link.
 * @param {number} index
 * @param {FocusOptions} [options]
 */
function select(index, options) {
  const row = rows()[index] ?? rows().at(-1);
  if (!row) return;
  const link = find("a", row);
  if (!link) row.tabIndex = -1;
  (link ?? row).focus(options);
}

/**
 * Copies a whole value. The page may show only its beginning, and has codes in place of control characters.
 * @param {string} url
 */
async function copy(url) {
  try {
    const response = await fetch(url, { redirect: "error" });
    if (!response.ok) throw new Error(response.statusText);
    await navigator.clipboard.writeText(await response.text());
    say("Copied.");
  } catch {
    say("The value was not copied. Download it instead.");
  }
}

let isGoing = false;

/** @type {Record<string, string>} Where `g` and another key go. */
const PLACES = { c: "/cluster", t: "/topics", g: "/groups", s: "/schemas" };

/** @param {KeyboardEvent} event */
function onKey(event) {
  const target = /** @type {HTMLElement} */ (event.target);
  if (event.ctrlKey || event.metaKey || event.altKey || target.matches("input, select, textarea")) return;
  const wasGoing = isGoing;
  isGoing = false;
  if (wasGoing && PLACES[event.key]) location.href = PREFIX + PLACES[event.key];
  else if (event.key === "g") isGoing = true;
  else if (event.key === "j") select(selectedRow() + 1);
  else if (event.key === "k") select(Math.max(selectedRow() - 1, 0));
  else if (event.key === "?") /** @type {HTMLDialogElement} */ (find("#help")).showModal();
  else if (event.key === "/") {
    event.preventDefault();
    (find("[data-search]") ?? find("#find"))?.focus();
  }
}

/** @param {MouseEvent} event */
function onClick(event) {
  const target = /** @type {HTMLElement} */ (event.target);
  const link = /** @type {HTMLAnchorElement | null} */ (target.closest("a[data-opens], .opened a[data-view], a[data-searches]"));
  if (link && !event.ctrlKey && !event.metaKey && !event.shiftKey) {
    if (link.dataset.searches !== undefined) return showSearch(true);
    event.preventDefault();
    if (link.dataset.opens === undefined) switchView(link);
    else toggleMessage(link);
  }
  const star = target.closest("button[data-star]");
  if (star instanceof HTMLElement) toggleStar(star);
  const action = target.closest("button[data-action]");
  if (!(action instanceof HTMLElement)) return;
  if (action.dataset.action === "theme") switchTheme();
  else if (action.dataset.action === "zone") switchZone();
  else if (action.dataset.action === "live") toggleLive(action);
  else if (action.dataset.action === "help") /** @type {HTMLDialogElement} */ (find("#help")).showModal();
  else if (action.dataset.action === "copy") copy(action.dataset.source ?? "");
  else if (action.dataset.action === "use-example") useExample(action);
  else if (action.dataset.action?.endsWith("-condition")) {
    // Without this script, the server adds the row.
    event.preventDefault();
    changeConditions(action);
  } else if (action.dataset.action === "stop") {
    window.stop();
    showSearch(false);
    say("The search was stopped.");
    // The button that had the focus is hidden now.
    find("[data-search]")?.focus();
  }
}

document.addEventListener("DOMContentLoaded", () => {
  document.querySelectorAll("[data-script]").forEach((element) => element.removeAttribute("hidden"));
  document.documentElement.classList.add("has-script");
  document.addEventListener("keydown", onKey);
  document.addEventListener("click", onClick);
  document.addEventListener("pointermove", showReading);
  document.addEventListener("pointerdown", showReading);
  // A list that has only one reasonable answer to a choice gives it at once.
  document.addEventListener("change", (event) => {
    const field = /** @type {HTMLInputElement} */ (event.target);
    if (field.dataset.submits !== undefined) field.form?.requestSubmit();
  });
  document.addEventListener("visibilitychange", syncTail);
  showTimes(document);
  // A time in an address is in UTC, whoever opens it.
  addZones(true);
  listed.search = searchQuery();
  listed.next = find('[data-action="live"]')?.dataset.ends;
  document.addEventListener("submit", () => addZones(showsUtc()), { capture: true });
  find("#search")?.addEventListener("submit", () => showSearch(true));
  // The Back button may restore the page as it was left, even though it must not be stored.
  window.addEventListener("pageshow", (event) => {
    if (!event.persisted) return;
    showSearch(false);
    // Sending its form again is a new change, as it is if the page is loaded again.
    const serial = find('[name="serial"]');
    if (serial instanceof HTMLInputElement) serial.value += ".";
    if (!find("form.user")) return;
    // The session may have ended since.
    find("#content")?.replaceChildren();
    location.replace(location.href.split("#")[0]);
  });
  document.addEventListener("input", voidPreview);
  document.addEventListener("input", forgetPartition);
  document.addEventListener("input", showCreateCommand);
  showCreateCommand();
  keepFresh();
});
