import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { rules: { eqeqeq: "error", "prefer-const": "error" } },
  { ignores: ["pages/*"], languageOptions: { globals: globals.nodeBuiltin } },
  { files: ["pages/*"], languageOptions: { globals: globals.browser } },
  // These have functions that run in a page.
  {
    files: ["cases.js", "fixture.js", "tab.js"],
    languageOptions: { globals: { app: "readonly", editor: "readonly", editors: "readonly" } },
  },
];
