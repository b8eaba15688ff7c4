// The rules with which `cargo xtask lint` checks JavaScript. Browser tests have code for Node.js and for the page in one file.
import js from "@eslint/js";
import globals from "globals";

/** @type {import("eslint").Linter.Config[]} */
export default [js.configs.recommended, { languageOptions: { globals: { ...globals.browser, ...globals.node } } }];
