// Finds the pages of the console in its sources, so that the browser test can insist on visiting each of them.
"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");

const SOURCES = path.join(__dirname, "../../../crates/console/src");

/** Routes that answer GET with a redirect, a stream or a file. */
const NO_PAGE = /^\/$|\.(css|js|svg)$|\/(live|export|download)$/;

/**
 * @param {string} directory
 * @returns {string[]} The texts of all files below it.
 */
const texts = (directory) =>
  fs.readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
    const file = path.join(directory, entry.name);
    return entry.isDirectory() ? texts(file) : fs.readFileSync(file, "utf8");
  });

/** @param {string} route */
const pattern = (route) => new RegExp(`^${route.replace(/\{\w+\}/g, "[^/]+")}$`);

/** @returns {{ route: string, pattern: RegExp }[]} The routes of all changes, which must all use the one mechanism. */
exports.changeRoutes = () => {
  const sources = texts(SOURCES).join("");
  const others = [...sources.matchAll(/\bpost\(\s*([\w:]+)[)<]/g)].map(([, handler]) => handler);
  assert.deepEqual(others.filter((handler) => !/^(login::|(change::)?submit::)/.test(handler)), [], "these handlers are no `Change`");
  const declared = sources.matchAll(/\.route\(\s*"([^"]+)",[^"]*?change::(route|submit)::/g);
  return [...declared].map(([, route]) => ({ route, pattern: pattern(route) }));
};

/**
 * @param {string[]} visited The paths of addresses.
 * @returns {string[]} The routes of pages that none of them belongs to.
 */
exports.missedRoutes = (visited) => {
  const declared = [...texts(SOURCES).join("").matchAll(/\.route\(\s*"([^"]+)",\s*(\w+)/g)];
  const pages = declared.filter(([, route, method]) => method !== "post" && !NO_PAGE.test(route)).map(([, route]) => route);
  assert(pages.includes("/topics/{name}"), "the routes are declared in another way than this script expects");
  return pages.filter((route) => !visited.some((one) => pattern(route).test(one)));
};
