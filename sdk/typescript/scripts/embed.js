// Copies what the package shares with the rest of the repository: the SQL functions and the license.
import { copyFileSync, readFileSync, rmSync, writeFileSync } from "node:fs";

const at = (path) => new URL(path, import.meta.url);
const sql = readFileSync(at("../../sql/postgres.sql"), "utf8");
writeFileSync(
  at("../src/schema.ts"),
  `// Generated from sdk/sql/postgres.sql.\nexport const SCHEMA: string = ${JSON.stringify(sql)};\n`,
);
copyFileSync(at("../../../LICENSE"), at("../LICENSE"));
rmSync(at("../dist"), { recursive: true, force: true });
