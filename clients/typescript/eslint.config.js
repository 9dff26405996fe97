import js from "@eslint/js";
import typescript from "typescript-eslint";

export default [
  { ignores: ["**/dist", "**/generated"] },
  js.configs.recommended,
  ...typescript.configs.recommended,
  {
    // The rules that need types take several times as long, so they run on the package alone.
    files: ["**/src/*.ts"],
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: import.meta.dirname } },
    rules: Object.assign({}, ...typescript.configs.recommendedTypeCheckedOnly.map((config) => config.rules)),
  },
];
