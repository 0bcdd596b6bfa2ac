// Refreshes a page while it is visible. Every page also works without this script.

const REFRESH_MS = 4000;
const PATIENCE_MS = 10000;
const OLD_MS = 10000;

let shownAt = Date.now();
let trouble = "";
let busy = false;
let pressed = false;

/**
 * Returns the key that matches a node across refreshes, so that a link or button is never reused for another target.
 * @param {Node} node
 * @returns {string}
 */
function keyOf(node) {
  if (!(node instanceof Element)) return node.nodeName;
  const named = node.matches("tr, li, details") ? node.querySelector("[href], [action]") : node;
  return `${node.nodeName} ${node.getAttribute("id") ?? named?.getAttribute("href") ?? named?.getAttribute("action") ?? ""}`;
}

/**
 * Patches shown in place to match fresh, which preserves focus, scroll position, input and expanded sections.
 * @param {Node} shown
 * @param {Node} fresh
 */
function update(shown, fresh) {
  if (shown.isEqualNode(fresh)) return;
  if (!(shown instanceof Element && fresh instanceof Element)) {
    shown.nodeValue = fresh.nodeValue;
    return;
  }
  if (shown.matches("input, select, textarea, [data-keep]")) return;
  for (const name of new Set([...shown.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (name === "open" || value === shown.getAttribute(name)) continue;
    if (value === null) shown.removeAttribute(name);
    else shown.setAttribute(name, value);
  }

  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const child of shown.childNodes) {
    const key = keyOf(child);
    if (!unused.get(key)?.push(child)) unused.set(key, [child]);
  }
  const children = [...fresh.childNodes].map((child) => {
    const known = unused.get(keyOf(child))?.shift();
    if (known) update(known, child);
    return known ?? child;
  });
  for (const child of [...unused.values()].flat()) child.remove();
  children.forEach((child, i) => {
    const there = shown.childNodes.item(i);
    if (there !== child) shown.insertBefore(child, there);
  });
}

/** @param {Document} page */
function show(page) {
  const focused = document.activeElement;
  document.title = page.title;
  update(document.body, page.body);
  if (focused && focused !== document.activeElement) {
    const controls = [...document.querySelectorAll("a[href]")];
    const again = focused.isConnected ? focused : controls.find((c) => keyOf(c) === keyOf(focused));
    if (again instanceof HTMLElement || again instanceof SVGElement) again.focus({ preventScroll: true });
  }
  const failure = document.querySelector("[data-while-failing]");
  const failing = document.body.getAttribute("data-failing")?.split(" ") ?? [];
  if (!failing.includes(failure?.getAttribute("data-while-failing") ?? "")) failure?.remove();
  shownAt = Date.now();
}

/**
 * Marks the page as out of date, which hides its summaries and shows links to the other nodes. The next update removes the mark.
 * @param {string} why
 * @returns {string} why
 */
function outdated(why) {
  document.body.classList.add("outdated");
  return why;
}

/** Loads the page again without repeating a POST. After a logout, this replaces its data with the login page. */
function reload() {
  location.replace(location.pathname + location.search);
}

/** @returns {Promise<string>} why the page was not refreshed; empty if there is nothing to report */
async function load() {
  const answer = await fetch(location.href, { headers: { "Assent-Refresh": "1" }, signal: AbortSignal.timeout(PATIENCE_MS) });
  if (answer.redirected) {
    reload();
    return "You are no longer logged in.";
  }
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  if (!answer.ok || !page.body.hasAttribute("data-live")) {
    return outdated(page.getElementById("error")?.textContent ?? `The node responded with status ${answer.status}.`);
  }
  if (getSelection()?.isCollapsed === false) return "Updates are paused while text is selected.";
  if (!pressed) show(page);
  return "";
}

function tellAge() {
  const note = document.getElementById("age");
  if (!note) return;
  const age = Date.now() - shownAt;
  const seconds = Math.round(age / 1000);
  note.hidden = !trouble && age < OLD_MS;
  note.textContent = `This page is ${seconds < 120 ? `${seconds} s` : `${Math.floor(seconds / 60)} min`} old. ${trouble}`;
}

async function refresh() {
  if (document.hidden) return;
  if (!busy) {
    busy = true;
    trouble = await load().catch(() => outdated("The node is not responding."));
    busy = false;
  }
  tellAge();
}

if (document.body.hasAttribute("data-live")) {
  setInterval(refresh, REFRESH_MS);
  document.addEventListener("visibilitychange", refresh);
  // Track the pointer, so that the page is not updated in the middle of a click.
  for (const type of /** @type {const} */ (["pointerdown", "pointerup", "pointermove", "pointercancel"])) {
    document.addEventListener(type, (event) => (pressed = event.buttons === 1));
  }
}

// A logout also clears the other tabs, including those that are hidden or do not refresh.
const logouts = new BroadcastChannel(`logout ${new URL(".", import.meta.url).pathname}`);
if (document.getElementById("logged-out")) logouts.postMessage(null);
else if (document.querySelector("[action$=logout]")) logouts.addEventListener("message", reload);

// The node limits a reason's bytes, whereas maxlength counts characters, and cuts off pasted text without a word.
document.addEventListener("input", ({ target: box }) => {
  if (!(box instanceof HTMLTextAreaElement) || !box.dataset.maxBytes) return;
  const bytes = new TextEncoder().encode(box.value.trim()).length;
  const limit = Number(box.dataset.maxBytes);
  box.setCustomValidity(bytes > limit ? `Shorten the reason: it has ${bytes} bytes, and at most ${limit} are allowed.` : "");
});

// An action may take seconds. Ignore a second click, which would cancel and restart it.
document.addEventListener("submit", (event) => {
  if (!(event.target instanceof HTMLFormElement) || event.target.method !== "post") return;
  const button = event.submitter;
  if (button?.hasAttribute("aria-disabled")) event.preventDefault();
  button?.setAttribute("aria-disabled", "true");
  const release = () => button?.removeAttribute("aria-disabled");
  addEventListener("pagehide", release, { once: true });
  setTimeout(release, PATIENCE_MS);
});
