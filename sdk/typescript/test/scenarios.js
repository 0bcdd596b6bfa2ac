// Reads the savepoint scenarios that all SDKs share. Their file explains the fields.
import { readFileSync } from "node:fs";

const BLOCKS = readFileSync(new URL("../../testdata/savepoints.txt", import.meta.url), "utf8").split("\n\n");

/** Returns the numbers from the first bound to the last. */
export function numbers(bounds) {
  const [first, last = first] = bounds.map(Number);
  return Array.from({ length: last - first + 1 }, (_, i) => first + i);
}

const words = (text = "") => text.split(" ").filter(Boolean);

/** A scenario that must fail has no `stored`. */
export function scenariosFor(engine) {
  const selects = (selectors) =>
    words(selectors).some((one) => ["all", "typescript", engine, `typescript+${engine}`].includes(one));
  return BLOCKS.map((block) => Object.fromEntries([...block.matchAll(/^(\w+): ?(.*)$/gm)].map((match) => match.slice(1))))
    .filter(({ scenario, only = "all" }) => scenario && selects(only))
    .map(({ scenario, steps, stored, rejected, failed }) => ({
      name: scenario,
      steps: steps.split("; "),
      stored: selects(rejected) || selects(failed) ? undefined : words(stored).flatMap((rows) => numbers(rows.split("-"))),
      isMistake: selects(rejected),
      commitsEarly: steps.includes("COMMIT"),
    }));
}
