#!/usr/bin/env bash
# Runs ShellCheck on every shell script, except the older ones that shellcheck-skipped.txt lists.
# A shell script is a file that ends in .sh, or whose first line names a shell.
set -euo pipefail
cd "$(dirname "$0")/.."

files=$(git ls-files --cached --others --exclude-standard | grep -vxFf scripts/shellcheck-skipped.txt)
scripts=()
while IFS= read -r file; do
	[ -f "$file" ] || continue
	IFS= read -r -n 100 first <"$file" || true # fails if the file has no line break
	if [[ $file == *.sh || $first =~ ^#!.*[/\ ](ba|da)?sh( |$) ]]; then
		scripts+=("$file")
	fi
done <<<"$files"
shellcheck --external-sources "${scripts[@]}"
