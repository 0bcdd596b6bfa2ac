// Usage: node scripts/pack.js VERSION OUTDIR. Packs the compiled package without changing package.json.
import { execFileSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";

const [version, out] = process.argv.slice(2);
const at = (path) => new URL(`../${path}`, import.meta.url);
const stage = mkdtempSync(join(tmpdir(), "assent-pack-"));
try {
  const manifest = {
    ...JSON.parse(readFileSync(at("package.json"), "utf8")),
    version,
    scripts: undefined,
    devDependencies: undefined,
  };
  writeFileSync(join(stage, "package.json"), `${JSON.stringify(manifest, null, 2)}\n`);
  for (const name of ["dist", "LICENSE", "README.md"]) cpSync(at(name), join(stage, name), { recursive: true });
  mkdirSync(out, { recursive: true });
  execFileSync("npm", ["pack", "--loglevel=error", "--pack-destination", resolve(out)], { cwd: stage, stdio: "inherit" });
} finally {
  rmSync(stage, { recursive: true });
}
