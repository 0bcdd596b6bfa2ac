// Copies what the package shares with the rest of the repository: the SQL and the license.
import { copyFileSync, readFileSync, rmSync, writeFileSync } from "node:fs";

const at = (path) => new URL(path, import.meta.url);
function embed(name, file) {
  const sql = readFileSync(at(`../../sql/${file}`), "utf8");
  return `// Generated from sdk/sql/${file}.\nexport const ${name}: string = ${JSON.stringify(sql)};\n`;
}
writeFileSync(at("../src/schema.ts"), embed("SCHEMA", "postgres.sql") + embed("WRITES", "writes/postgres.sql"));
copyFileSync(at("../../../LICENSE"), at("../LICENSE"));
rmSync(at("../dist"), { recursive: true, force: true });
