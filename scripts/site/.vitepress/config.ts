// The manual's site. `make docs` builds it into bin/site.

import { readdirSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { slug } from "github-slugger";
import { defineConfig, type Plugin } from "vitepress";
import { configure } from "./markdown";
import { pages, repository, root, sidebar, sitePath } from "./pages";
import { verify } from "./verify";

const base = process.env.SITE_BASE ?? "/";
const modules = fileURLToPath(new URL("../node_modules", import.meta.url));

/** Returns patterns for everything below a directory that neither is a page nor contains one. */
function others(directory: string): string[] {
  return readdirSync(path.join(root, directory)).flatMap((entry) => {
    const name = path.posix.join(directory, entry);
    if (pages.includes(name)) {
      return [];
    }
    return pages.some((page) => page.startsWith(name + "/")) ? others(name) : [name, name + "/**"];
  });
}

/** The pages are outside this package, so they would not find its copy of Vue. */
const resolveVue: Plugin = {
  name: "resolve-vue",
  resolveId(id, importer) {
    const inPage = importer?.endsWith(".md") && /^vue($|\/)/.test(id);
    return inPage ? this.resolve(id, path.join(modules, "../package.json")) : null;
  },
};

export default defineConfig({
  title: "Assent",
  description: "One atomic transaction across services, databases and message brokers.",
  base,
  srcDir: root,
  srcExclude: others("."),
  rewrites: sitePath,
  ignoreDeadLinks: "localhostLinks",
  outDir: path.join(root, "bin/site"),
  cacheDir: path.join(modules, ".cache"),
  head: [["link", { rel: "icon", href: "data:," }]],
  markdown: {
    config: configure,
    anchor: { slugify: (heading) => slug(heading) },
    attrs: { disable: true },
    languageAlias: { console: "shellsession" },
  },
  vite: {
    plugins: [resolveVue],
    build: { chunkSizeWarningLimit: 4000 }, // the search index and the diagrams load only when they are used
  },
  themeConfig: {
    search: {
      provider: "local",
      options: {
        // These functions are copied into the browser as text, so they can use nothing from outside their bodies.
        miniSearch: {
          options: {
            // A name such as max_prepared_transactions or 0.12.0 is a term of its own, besides its parts.
            tokenize: (text: string) =>
              (text.match(/[\p{L}\p{N}]+(?:[_.][\p{L}\p{N}]+)*/gu) ?? []).flatMap((name) =>
                /_|\D\.|\.\D/.test(name) ? [name, ...name.split(/[_.]/)] : [name],
              ),
            // People type whole questions, whose small words would match almost every section.
            processTerm: (term: string) =>
              /^(a|an|and|are|at|do|does|from|how|i|if|in|is|it|my|of|the|to|what|why|with)$/i.test(term)
                ? null
                : term.toLowerCase(),
          },
          searchOptions: {
            // Help texts and history would crowd out the guides. A page about a term goes before sections that mention it.
            // But the changelog is what a search for a version wants.
            boostDocument: (id: string, term: string, section?: Record<string, unknown>) => {
              if (/^\d+\.\d+\.\d+$/.test(term)) {
                return id.includes("CHANGELOG") ? 3 : 1;
              }
              if (/reference\/commands|internals?\/|CHANGELOG/.test(id)) {
                return 0.3;
              }
              const isPageTitle = Array.isArray(section?.titles) && section.titles.length === 0;
              return isPageTitle ? 2 : 1;
            },
          },
        },
      },
    },
    outline: [2, 3],
    sidebar: sidebar(),
    nav: [
      { text: "Go", link: "/docs/guides/go-client" },
      { text: "TypeScript", link: "/docs/guides/typescript" },
      { text: "Python", link: "/docs/guides/python" },
      { text: "Java", link: "/docs/guides/java" },
      { text: "Source", link: repository },
    ],
  },
  buildEnd: (site) => verify(site.outDir, base),
});
