#!/bin/sh
# Generates the Prisma clients of the tests, and checks the handles' types while compiling them.
set -eu
cd "$(dirname "$0")/../test/prisma"
bin=../../node_modules/.bin
# Generating needs no schema engine, but Prisma downloads one unless this variable names a program.
export PRISMA_SCHEMA_ENGINE_BINARY=/usr/bin/true CHECKPOINT_DISABLE=1
$bin/prisma generate --no-hints
$bin/prisma generate --no-hints --schema mysql.prisma
$bin/tsc --ignoreConfig --strict --skipLibCheck --module nodenext --types node --rootDir . --outDir dist types.ts generated/mysql/client.ts
