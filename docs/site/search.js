// Ranks the results of mdBook's search with MiniSearch. mdBook still provides the sections, the search bar and the excerpts.
// Its own library splits words only at spaces and hyphens, so it finds no part of a pasted exception or metric name.
/* global elasticlunr, keywords, MiniSearch */
elasticlunr.Index.load = ({ documentStore }) => {
  // These stems occur in many questions and stack traces, and say little about the subject.
  const COMMON = /^(zookeep|zk|ostler|question|bug|issu|problem|help|error|except|java|org|apach|lang)$/;
  const SYNONYMS = new Map(Object.entries({ watcher: "watch", znode: "node", ensembl: "cluster" }));
  const IDENTIFIER = /^\S*([a-z][A-Z]|\w[._]\w)\S*$/;
  const ANSWERS = /faq|troubleshooting|client-errors|server-messages/;

  /** @type {(word: string) => string[]} */
  const termsOf = (word) => {
    const parts = word.replace("ZooKeeper", "Zookeeper").split(/(?<=[a-z])(?=[A-Z])/);
    const terms = new Set([word, ...parts].map((term) => term.toLowerCase()));
    const stems = [...terms].filter(elasticlunr.stopWordFilter).map(elasticlunr.stemmer);
    return stems.map((stem) => SYNONYMS.get(stem) ?? stem);
  };

  // As keywords.tsv and questions.tsv write them.
  const names = window.search.doc_urls.map((url) => url.replace(/^docs\/|\.html/g, ""));

  /** @type {(id: string) => string} */
  const nameOf = (id) => names[Number(id)] ?? "";

  /** @type {(id: string) => number} */
  const weightOf = (id) => (ANSWERS.test(nameOf(id)) ? 2 : nameOf(id).startsWith("manual/") ? 1.5 : 1);

  const index = new MiniSearch({
    fields: ["title", "body", "breadcrumbs", "keywords"],
    tokenize: (/** @type {string} */ text) => text.match(/[\p{L}\p{N}]+/gu) ?? [],
    // An incomplete word can be longer than its stem, so the index has the whole word too.
    processTerm: (/** @type {string} */ word) => [...new Set([...termsOf(word), word.toLowerCase()])],
    searchOptions: {
      processTerm: termsOf,
      boost: { keywords: 2, breadcrumbs: 0.5 },
      boostDocument: weightOf,
      boostTerm: (/** @type {string} */ term) => (COMMON.test(term) ? 0.01 : 1),
      // The search runs after each key, so the last word may be incomplete.
      prefix: (/** @type {string} */ _term, /** @type {number} */ at, /** @type {string[]} */ terms) => at === terms.length - 1,
    },
  });
  for (const section of Object.values(documentStore.docs)) {
    index.add({ ...section, keywords: keywords[nameOf(section.id)] });
  }
  return {
    names,
    search(query) {
      const results = index.search(query).map(({ id }) => ({ ref: id, doc: documentStore.docs[id] }));
      if (!IDENTIFIER.test(query)) return results;
      // The sections with the name itself precede those that only have its parts.
      const name = query.toLowerCase();
      const exact = new Set(results.filter(({ doc }) => `${doc?.title} ${doc?.body}`.toLowerCase().includes(name)));
      return [...new Set([...exact, ...results])];
    },
  };
};
