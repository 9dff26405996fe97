import js from "@eslint/js";
import globals from "globals";
import typescript from "typescript-eslint";

export default [
  // TypeScript's parser refuses AssemblyScript's decorators on functions.
  { ignores: ["assemblyscript/sdk/imports.ts"] },
  js.configs.recommended,
  ...typescript.configs.recommended,
  {
    languageOptions: { globals: globals.nodeBuiltin },
    rules: { "@typescript-eslint/no-unused-vars": ["error", { argsIgnorePattern: "^_" }] },
  },
];
