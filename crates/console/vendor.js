// Copies the bundled libraries and fonts into page/vendor. With --check, fails if a copy differs from its package.
import { existsSync, readFileSync, writeFileSync } from "node:fs";

const packages = new URL("node_modules/", import.meta.url);
const vendor = new URL("page/vendor/", import.meta.url);
const fonts = "@fontsource-variable/atkinson-hyperlegible";

/** Maps each file in page/vendor to its source in node_modules. */
const copies = {
  "preact.js": "preact/dist/preact.mjs",
  "hooks.js": "preact/hooks/dist/hooks.mjs",
  "htm.js": "htm/dist/htm.mjs",
  "diff-array.js": "diff/libesm/diff/array.js",
  "diff-base.js": "diff/libesm/diff/base.js",
  "diff-yield.js": "diff/libesm/util/yield.js",
  "text.woff2": `${fonts}-next/files/atkinson-hyperlegible-next-latin-wght-normal.woff2`,
  "mono.woff2": `${fonts}-mono/files/atkinson-hyperlegible-mono-latin-wght-normal.woff2`,
  "LICENSE-preact": "preact/LICENSE",
  "LICENSE-htm": "htm/LICENSE",
  "LICENSE-diff": "diff/LICENSE",
  "LICENSE-atkinson-hyperlegible": `${fonts}-next/LICENSE`,
  "LICENSE-atkinson-hyperlegible-mono": `${fonts}-mono/LICENSE`,
};

/**
 * Returns a file's contents, with its imports rewritten to the names of the copies.
 * @param {string} name
 * @returns {Buffer}
 */
function copy(name) {
  const original = readFileSync(new URL(copies[/** @type {keyof typeof copies} */ (name)], packages));
  if (!name.endsWith(".js")) return original;
  const text = original
    .toString()
    .replace('from"preact"', 'from"./preact.js"')
    .replace("from './base.js'", "from './diff-base.js'")
    .replace("from '../util/yield.js'", "from './diff-yield.js'")
    .replace(/\n\/\/# sourceMappingURL=.*\n?$/, "\n");
  return Buffer.from(text);
}

const onlyChecks = process.argv.includes("--check");
for (const name of Object.keys(copies)) {
  const [wanted, file] = [copy(name), new URL(name, vendor)];
  if (!onlyChecks) writeFileSync(file, wanted);
  else if (!existsSync(file) || !readFileSync(file).equals(wanted)) {
    console.error(`page/vendor/${name} differs from its package: run \`npm run vendor\``);
    process.exitCode = 1;
  }
}
