// Renders the pages as GitHub does, so that they need no syntax of the site's own.

import { existsSync } from "node:fs";
import path from "node:path";
import type { MarkdownEnv, MarkdownRenderer } from "vitepress";
import { pages, repository, root, sitePath } from "./pages";

/** Returns where a link leads on the site. It throws if the link names a file that does not exist. */
function resolveLink(link: string, from: string): string {
  if (/^([a-z][a-z0-9+.-]*:|#)/.test(link)) {
    return link;
  }
  const [file, anchor] = link.split(/(?=#)/);
  const target = path.relative(root, file.startsWith("/") ? path.join(root, file) : path.resolve(path.dirname(from), file));
  if (!existsSync(path.join(root, target))) {
    throw new Error(`${path.relative(root, from)} links to ${link}, which does not exist`);
  }
  const page = [target, path.join(target, "README.md")].find((name) => pages.includes(name));
  return (page ? "/" + sitePath(page) : `${repository}/blob/main/${target}`) + (anchor ?? "");
}

export function configure(md: MarkdownRenderer): void {
  const rules = md.renderer.rules;
  const { link_open: link, fence } = rules;
  if (!link || !fence) {
    throw new Error("VitePress has no rule for links or for code");
  }
  rules.link_open = (tokens, i, options, env: MarkdownEnv, self) => {
    tokens[i].attrSet("href", resolveLink(tokens[i].attrGet("href") ?? "", env.realPath ?? env.path));
    return link(tokens, i, options, env, self);
  };
  rules.fence = (tokens, i, options, env, self) =>
    tokens[i].info.trim() === "mermaid"
      ? `<Diagram source="${encodeURIComponent(tokens[i].content)}" />`
      : fence(tokens, i, options, env, self);

  // A page is a Vue template, in which double braces would be an expression.
  const plain = (text: string): string => md.utils.escapeHtml(text).replaceAll("{{", "<span>{</span>{");
  rules.text = (tokens, i) => plain(tokens[i].content);
  rules.code_inline = (tokens, i) => `<code v-pre>${md.utils.escapeHtml(tokens[i].content)}</code>`;
}
