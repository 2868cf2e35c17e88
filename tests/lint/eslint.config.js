// ESLint's recommended rules for all scripts. Paths are relative to the root of the repository.
"use strict";

const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { files: ["tests/**"], languageOptions: { sourceType: "commonjs", globals: globals.node } },
  { files: ["crates/console/**", "tests/clients/browser/**"], languageOptions: { globals: globals.browser } },
];
