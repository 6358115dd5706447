// The rules of .ci/lint for JavaScript.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  {
    // The second pattern matches scripts without an extension.
    files: ["**/*.{js,mjs,cjs}", "**/!(*.*)"],
    languageOptions: { globals: { ...globals.browser, ...globals.node } },
    rules: js.configs.recommended.rules,
  },
  // The dashboard loads this file as a classic script, whose top-level names its other scripts use.
  { files: ["router/src/admin/page/machines.js"], languageOptions: { sourceType: "script" } },
];
