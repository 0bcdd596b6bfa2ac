// Checks the built site. VitePress finds links to missing pages, but not those to missing headings.

import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";

const origin = "https://site.invalid";

/** Throws if a link leads to no page or heading, or if a page loads anything from another host. */
export function verify(directory: string, base: string): void {
  const pages = new Map<string, string>();
  for (const name of readdirSync(directory, { recursive: true, encoding: "utf8" })) {
    if (name.endsWith(".html")) {
      pages.set(base + name, readFileSync(path.join(directory, name), "utf8"));
    }
  }
  pages.delete(base + "404.html"); // only the browser renders it
  const problems = new Set<string>();
  for (const [name, html] of pages) {
    for (const [, tag, link] of html.matchAll(/<(\w+)\s[^>]*?\b(?:href|src)="([^"]*)"/g)) {
      const url = new URL(link, origin + name);
      if (tag !== "a" && url.origin !== origin && url.protocol !== "data:") {
        problems.add(`${name} loads ${link} from another host`);
      }
      if (tag === "a" && url.origin === origin) {
        const target = pages.get(url.pathname.replace(/\/$/, "/index.html"));
        if (target === undefined || (url.hash !== "" && !target.includes(` id="${decodeURIComponent(url.hash.slice(1))}"`))) {
          problems.add(`${name} links to ${link}, which does not exist`);
        }
      }
    }
  }
  if (problems.size > 0) {
    throw new Error([...problems].join("\n"));
  }
}
