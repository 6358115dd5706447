// The rules of .ci/lint for JavaScript.
const fs = require("node:fs");
const path = require("node:path");
const js = require("@eslint/js");
const globals = require("globals");
// These two packages are installed with ESLint, which depends on them.
const eslintScope = require("eslint-scope");
const espree = require("espree");

// Each web page joins these files into one classic script, so they share their top-level names.
const charts = "crates/charts/src/charts.js";
const dashboard = "crates/charts/src/dashboard.js";
const pages = [
  [charts, "crates/charts/examples/page.js"],
  [charts, "loadtest/src/report/page.js"],
  [charts, dashboard, "cache-node/src/admin/page.js"],
  [charts, dashboard, "router/admin/src/page/machines.js", "router/admin/src/page/page.js"],
];

// Returns the names that a script declares at its top level, those that it takes from elsewhere, and those that it lists
// in `global` comments.
function namesOf(file) {
  const text = fs.readFileSync(path.join(__dirname, "..", file), "utf8");
  let tree;
  try {
    tree = espree.parse(text, { ecmaVersion: "latest", range: true, comment: true });
  } catch {
    // ESLint reports the syntax error, with its place, when it checks the file.
    return { declared: [], used: [], listed: [] };
  }
  const { globalScope } = eslintScope.analyze(tree, { ecmaVersion: espree.latestEcmaVersion });
  return {
    declared: globalScope.variables.map((variable) => variable.name),
    used: globalScope.through.map((reference) => reference.identifier.name),
    listed: tree.comments.flatMap((comment) => comment.value.match(/^\s*globals?\s(.*)/s)?.[1].match(/[\w$]+/g) ?? []),
  };
}

const names = new Map([...new Set(pages.flat())].map((file) => [file, namesOf(file)]));

// A script may use a name only if every page that loads the script declares it. A top-level name counts as used if
// another script on any of those pages uses it.
function configOf(file) {
  const othersByPage = pages
    .filter((page) => page.includes(file))
    .map((page) => page.filter((other) => other !== file).map((other) => names.get(other)));
  const provided = othersByPage
    .map((others) => others.flatMap((other) => other.declared))
    .reduce((common, declared) => common.filter((name) => declared.includes(name)))
    // A name that is both here and in a `global` comment would count as declared twice.
    .filter((name) => !names.get(file).listed.includes(name));
  return {
    files: [file],
    languageOptions: { sourceType: "script", globals: Object.fromEntries(provided.map((name) => [name, "readonly"])) },
    settings: { usedByOthers: othersByPage.flat().flatMap((other) => other.used) },
    rules: { "pages/mark-used": "error" },
  };
}

// This rule reports nothing. It tells `no-unused-vars` which top-level names other scripts use, as an `exported` comment does.
const markUsed = {
  create: (context) => ({
    Program(node) {
      for (const name of context.settings.usedByOthers) context.sourceCode.markVariableAsUsed(name, node);
    },
  }),
};

module.exports = [
  {
    // The second pattern matches scripts without an extension.
    files: ["**/*.{js,mjs,cjs}", "**/!(*.*)"],
    languageOptions: { globals: { ...globals.browser, ...globals.node } },
    plugins: { pages: { rules: { "mark-used": markUsed } } },
    rules: js.configs.recommended.rules,
  },
  ...[...names.keys()].map(configOf),
];
