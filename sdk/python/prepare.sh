# shellcheck shell=sh
# Sourced by the other scripts, in this directory. Activates .venv, with the pinned dependencies and the current SDK.
export PIP_DISABLE_PIP_VERSION_CHECK=1 UV_SYSTEM_CERTS=1 UV_LINK_MODE=copy
unset PYTHONDONTWRITEBYTECODE PYTHONPATH # modules are compiled on first use, rather than all at installation

if ! cmp -s requirements.txt .venv/requirements.txt; then
	"${PYTHON:-python3}" -m venv --clear .venv
	.venv/bin/python -m pip install --quiet --constraint requirements.txt uv # several times faster than pip
	.venv/bin/uv pip install --quiet --python .venv --no-deps --requirement requirements.txt
	cp requirements.txt .venv/
fi
PATH=$PWD/.venv/bin:$PATH

sources=$(cat pyproject.toml src/assent_tx/*.py ../sql/postgres.sql ../sql/writes/postgres.sql | cksum)
if [ "$sources" != "$(cat .venv/sources 2>/dev/null)" ]; then
	uv pip install --quiet --python .venv --no-deps --no-build-isolation --reinstall .
	echo "$sources" >.venv/sources
fi
