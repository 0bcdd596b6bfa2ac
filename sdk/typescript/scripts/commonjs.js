// Completes the CommonJS build, which serves the compiler, and loaders that cannot require an ES module, such as Jest's.
//
// Node itself matches "module-sync" in the package's exports, and loads the ES modules for both require and import.
// A process thus has one copy of the error classes, and one count of each pool's connections.
import { copyFileSync, writeFileSync } from "node:fs";

const at = (path) => new URL(`../dist/${path}`, import.meta.url);
writeFileSync(at("cjs/package.json"), '{ "type": "commonjs" }\n');
// Drizzle does have two copies of its classes. From here, the adapter loads Drizzle's CommonJS build and our ES modules.
copyFileSync(at("cjs/drizzle.js"), at("drizzle.cjs"));
