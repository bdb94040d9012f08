#!/bin/sh
# Installs or upgrades the command `watchtower` from this checkout, in /opt/watchtower: docs/install.md.
#   sudo deploy/install.sh
# PYTHON names another interpreter than python3.
set -eu
source=$(cd "$(dirname "$0")/.." && pwd)
home=/opt/watchtower
python=${PYTHON:-python3}
# The peer's user has to read what is installed.
umask 022

fail() {
  echo "$1" >&2
  exit 1
}

pip() {
  "$home/bin/python" -I -m pip --quiet --disable-pip-version-check --no-cache-dir "$@"
}

[ "$(id -u)" = 0 ] || fail "Only root can install watchtower: run this with sudo."
if ! pip --version >/dev/null 2>&1; then
  if ! "$python" -Ic 'import ensurepip' 2>/dev/null && command -v apt-get >/dev/null; then
    echo "Installing the package python3-venv ..."
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-remove python3-venv >/dev/null
  fi
  "$python" -Ic 'import sys; sys.exit(sys.version_info < (3, 11))' ||
    fail "watchtower needs Python 3.11 or later. Name one like this: sudo PYTHON=python3.12 $0"
  "$python" -Im venv "$home"
fi

wheels=$(mktemp -d)
stopped=
previous=

finish() {
  if [ -n "$previous" ]; then
    rm -rf "${home:?}/bin" "${home:?}/lib" && mv "$previous"/* "$home"
  fi
  rm -rf "$wheels" "$home/previous"
  [ -z "$stopped" ] || systemctl start watchtower
}

trap finish EXIT
trap 'exit 1' HUP INT TERM
echo "Installing watchtower in $home ..."
# --constraint does not reach the tools that build a package. Which variable does depends on the version of pip.
# pip splits both at spaces, which the path of the checkout may have.
cp "$source/requirements.txt" "$wheels"
export PIP_CONSTRAINT="$wheels/requirements.txt" PIP_BUILD_CONSTRAINT="$wheels/requirements.txt"
# What needs the network is done while a peer still runs.
# Without --use-pep517, Debian 12's pip builds pysyncobj with a setuptools that cannot make wheels.
pip wheel --use-pep517 --wheel-dir "$wheels" "${source}[all]"
# If the rest fails, these come back. pip replaces files, so links to the old ones keep their content.
rm -rf "$home/previous" && mkdir "$home/previous"
cp -al "$home/bin" "$home/lib" "$home/previous"
previous=$home/previous
trap '' HUP
# A running peer would load modules of both versions.
if systemctl is-active --quiet watchtower 2>/dev/null; then
  stopped=yes
  systemctl stop watchtower
fi
pip install --no-index "$wheels"/*.whl
# A checkout with local changes has the version that is installed, and then pip has kept the old code.
pip install --no-index --no-deps --force-reinstall "$wheels"/watchtower_ha-*.whl
"$home/bin/watchtower" --version
previous=
systemctl try-restart watchtower-agent 2>/dev/null || true

# On Red Hat's systems, sudo does not look in /usr/local/bin.
case :$PATH: in
*:/usr/local/bin:*) ln -sf "$home/bin/watchtower" /usr/local/bin/ ;;
*) ln -sf "$home/bin/watchtower" /usr/bin/ ;;
esac
