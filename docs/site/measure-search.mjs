// node measure-search.mjs SITE [--misses]: runs the questions of questions.tsv through the search of a built site, and counts those
// that it answers. Fails if a question or a keyword names a section that the search does not have, or if the name of a setting
// leads elsewhere.
/* global process */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { createContext, runInContext } from "node:vm";

const PLACES = [1, 3, 5];

const [site, option] = process.argv.slice(2);
if (!site || (option && option !== "--misses")) {
  console.error("usage: node docs/site/measure-search.mjs target/site [--misses]");
  process.exit(2);
}

const page = createContext({ search: {} });
runInContext("var window = this", page);
for (const script of ["elasticlunr.min.js", "searchindex.js"]) runInContext(readFileSync(join(site, script), "utf8"), page);
/** @type {ReturnType<typeof elasticlunr.Index.load>} */
const index = runInContext("elasticlunr.Index.load(search.index)", page);
const sections = index.names;

/** @type {(file: string, names: string[]) => void} */
function requireSections(file, names) {
  for (const name of names.filter((name) => !sections.includes(name))) {
    console.error(`${file} names ${name}, which the search does not have: enter the section's new name`);
    process.exitCode = 1;
  }
}

requireSections("keywords.tsv", Object.keys(page.keywords));

const settings = readFileSync(new URL("../reference/settings.md", import.meta.url), "utf8");
for (const [, name = ""] of settings.matchAll(/^\| `([\w.]+)`/gm)) {
  if (index.search(name)[0]?.doc?.body.toLowerCase().includes(name.toLowerCase())) continue;
  console.error(`the first result for ${name} does not mention that setting`);
  process.exitCode = 1;
}

/** For each set of questions, the place of each one's first answer. @type {Map<string, number[]>} */
const placesBySet = new Map();
for (const line of readFileSync(new URL("questions.tsv", import.meta.url), "utf8").split("\n")) {
  if (!line || line.startsWith("#")) continue;
  const [set = "", , question = "", listed = ""] = line.split("\t");
  const answers = listed === "-" ? [] : listed.split(" ");
  requireSections("questions.tsv", answers);
  const results = index.search(question).map(({ ref }) => sections[Number(ref)] ?? "");
  const place = results.findIndex((section) => answers.includes(section)) + 1 || Infinity;
  placesBySet.set(set, [...(placesBySet.get(set) ?? []), place]);
  if (option && set === "tuning" && place > 3) console.log(`${question}\n    ${results.slice(0, 3).join(" ")}`);
}
for (const [set, places] of placesBySet) {
  const counts = PLACES.map((last) => `${places.filter((place) => place <= last).length} in the first ${last}`);
  console.log(`${set}: ${places.length} questions; answered ${counts.join(", ")}`);
}
