// The parts of mdBook's scripts and of the libraries that the site's scripts use.

interface Section {
  id: string;
  title: string;
  body: string;
  breadcrumbs: string;
}

interface StoredIndex {
  documentStore: { docs: Record<string, Section> };
}

interface Window {
  search: { doc_urls: string[]; index: StoredIndex };
}

declare const path_to_root: string;

/** The rows of keywords.tsv. */
declare const keywords: Record<string, string>;

declare const elasticlunr: {
  Index: { load: (stored: StoredIndex) => { names: string[]; search: (query: string) => { ref: string; doc: Section | undefined }[] } };
  stemmer: (term: string) => string;
  stopWordFilter: (term: string) => string | undefined;
};

declare class MiniSearch {
  constructor(options: object);
  add(section: Section & { keywords: string | undefined }): void;
  search(query: string): { id: string }[];
}

declare const mermaid: {
  initialize(settings: object): void;
  render(id: string, source: string): Promise<{ svg: string }>;
};
