#!/bin/sh
# Installs or upgrades the command `watchtower` in /opt/watchtower, and with it the peer: docs/install.md.
set -eu
folder=$(cd "$(dirname "$0")" && pwd)
home=/opt/watchtower
python=${PYTHON:-python3}
# The exit code of a host that waits for a witness: watchtower/cli/before_upgrade.py.
later=75
# The peer's user has to read what is installed.
umask 022

usage() {
  cat <<USAGE
Usage: $0 [WHEEL] [BUNDLE] [--peer NAME] [--new-secret] [--hosts HOST...]

  WHEEL    The program. By default, the checkout of this script or the wheel beside it.
  BUNDLE   The configuration, for \`watchtower install\`, which also gets --peer and --new-secret.
  --hosts  Install there instead of here, one host after the other, through ssh and sudo. Witnesses go first.

The variable PYTHON names another interpreter than python3.
USAGE
}

fail() {
  echo "$1" >&2
  exit 1
}

pip() {
  "$home/bin/python" -I -m pip --quiet --disable-pip-version-check --no-cache-dir "$@"
}

# These words are split at spaces, and some reach the shell of another host.
check_word() {
  case $1 in
  '' | -* | *[!A-Za-z0-9_.:@/%+-]*) fail "'$1' is not $2." ;;
  esac
}

take_wheel() {
  [ -z "$wheel" ] || fail "There are several wheels, such as $wheel and $1. Name one, or delete the old ones."
  [ -f "$1" ] || fail "There is no wheel $1. To build one, run \`pip wheel --no-deps\` on the checkout."
  # pip takes a name without a slash for that of a package.
  wheel=$(cd "$(dirname "$1")" && pwd)/${1##*/}
}

wheel='' bundle='' checkout='' peer='' new_secret='' hosts='' is_host=''
while [ $# -gt 0 ]; do
  case $1 in
  -h | --help) usage && exit ;;
  --hosts) is_host=yes ;;
  --new-secret) new_secret=$1 ;;
  --peer) check_word "${2:-}" "the name of a peer" && peer=--peer=$2 && shift ;;
  --peer=*) check_word "${1#*=}" "the name of a peer" && peer=$1 ;;
  -*) fail "$(usage)" ;;
  *.whl) take_wheel "$1" ;;
  *)
    if [ -n "$is_host" ] && [ "${1%.bundle}" = "$1" ]; then
      check_word "$1" "a host"
      hosts="$hosts $1"
    else
      [ -z "$bundle" ] || fail "$(usage)"
      [ -f "$1" ] && [ -r "$1" ] || fail "The bundle $1 cannot be read. \`watchtower bundle\` writes one."
      bundle=$1
    fi
    ;;
  esac
  shift
done
if [ -z "$wheel" ]; then
  [ "${folder##*/}" != deploy ] || checkout=$(dirname "$folder")
  # Root would run whatever somebody has left in a place such as /tmp.
  [ ! -k "${checkout:-$folder}" ] || fail "Any user can put a program into ${checkout:-$folder}, so name the wheel."
  [ -n "$checkout" ] || for one in "$folder"/watchtower_ha-*.whl; do take_wheel "$one"; done
fi

# shellcheck disable=SC2029,SC2086 # the remote folder is chosen here, and $hosts is a list of checked words
install_on_hosts() {
  [ -n "$wheel" ] || fail "--hosts needs a wheel. To build one, run \`pip wheel --no-deps\` on the checkout."
  check_word "$python" "an interpreter"
  set -- $hosts
  [ $# -gt 0 ] || fail "$(usage)"
  [ $# = 1 ] || [ -z "$peer" ] || fail "--peer names the peer of one host. Run this once for each."
  files=$(mktemp -d)
  trap 'rm -rf "$files"' EXIT
  trap 'exit 1' HUP INT TERM
  cp "$0" "$files/install.sh"
  cp "$wheel" "$files"
  [ -z "$bundle" ] || cp "$bundle" "$files/bundle"
  remote=/tmp/watchtower-${files##*/}
  # The login shell may be any. The bundle has secrets, so its copy is deleted however this ends.
  cat >"$files/run" <<RUN
trap 'rm -rf $remote' EXIT
trap 'exit 1' HUP INT TERM
[ "\$(id -u)" = 0 ] && sudo= || sudo=sudo
\$sudo env PYTHON=$python sh $remote/install.sh $remote/*.whl ${bundle:+$remote/bundle} $peer $new_secret
RUN
  # sudo needs a terminal to ask for a password.
  [ -t 0 ] && terminal=-t || terminal=-n
  postponed=0
  while [ $# -gt 0 ]; do
    host=$1
    shift
    echo "== $host"
    failure="The installation on $host has not succeeded.${1:+ Nothing was done on: $*}"
    (cd "$files" && tar -cf - ./*) | ssh "$host" "mkdir -m 700 $remote && tar -xmf - -C $remote" || fail "$failure"
    if ssh "$terminal" "$host" "sh $remote/run"; then
      postponed=0
    else
      [ $? = $later ] || fail "$failure"
      set -- "$@" "$host"
      postponed=$((postponed + 1))
      [ $postponed -lt $# ] || fail "Add the host of the witness to --hosts. Nothing was done on: $*"
    fi
  done
}

if [ -n "$is_host" ]; then
  install_on_hosts
  exit
fi

[ "$(id -u)" = 0 ] || fail "Only root can install watchtower: run this with sudo, or name other hosts with --hosts."
if ! pip --version >/dev/null 2>&1; then
  if ! "$python" -Ic 'import ensurepip' 2>/dev/null && command -v apt-get >/dev/null; then
    echo "Installing the package python3-venv ..."
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-remove python3-venv >/dev/null
  fi
  "$python" -Ic 'import sys; sys.exit(sys.version_info < (3, 11))' ||
    fail "watchtower needs Python 3.11 or later. Name one in the variable PYTHON, as in PYTHON=python3.12."
  # venv would keep the links to an interpreter that is gone.
  rm -f "$home"/bin/python*
  "$python" -Im venv "$home"
fi

wheels=$(mktemp -d)
stopped=
previous=

finish() {
  if [ -n "$previous" ]; then
    rm -rf "${home:?}/bin" "${home:?}/lib" && mv "$previous"/* "$home"
    [ -z "$stopped" ] || echo "The previous program is back in place." >&2
  fi
  rm -rf "$wheels" "$home/previous" "$home/next"
  [ -z "$stopped" ] || systemctl start watchtower
}

# shellcheck disable=SC2086 # the options may be empty
install_peer() {
  "$home/bin/watchtower" install $peer $new_secret "$@" -- ${bundle:+"$bundle"}
}

# Only the new release knows beside which others it works. It runs from a copy, so that a refusal changes nothing.
check_peers() {
  rm -rf "$home/next"
  pip install --no-index --no-compile --find-links "$wheels" --target "$home/next" "$wheels"/own/*.whl
  # The wheel of a downgrade may have no such check.
  [ ! -e "$home/next/watchtower/cli/before_upgrade.py" ] ||
    PYTHONPATH=$home/next "$home/bin/python" -BPsm watchtower.cli.before_upgrade
}

# Only a peer that is installed can do without a bundle. From a checkout, that is left to the next command.
has_peer=$bundle
[ -n "$checkout" ] || [ ! -e /etc/watchtower/watchtower.yaml ] || has_peer=yes

trap finish EXIT
trap 'exit 1' HUP INT TERM
echo "Installing watchtower in $home ..."
if [ -n "$checkout" ]; then
  cp "$checkout/requirements.txt" "$wheels"
else
  "$home/bin/python" -Im zipfile --extract "$wheel" "$wheels/unpacked" 2>/dev/null || fail "${wheel##*/} is damaged."
  cp "$wheels"/unpacked/watchtower_ha-*.dist-info/extra_metadata/requirements.txt "$wheels" 2>/dev/null ||
    fail "${wheel##*/} is not a wheel of watchtower 0.16.0 or later."
fi
# --constraint does not reach the tools that build a package. Which variable does depends on the version of pip.
# pip splits both at spaces, which the path of the checkout may have.
export PIP_CONSTRAINT="$wheels/requirements.txt" PIP_BUILD_CONSTRAINT="$wheels/requirements.txt"
# What needs the network is done while a peer still runs.
# Without --use-pep517, Debian 12's pip builds pysyncobj with a setuptools that cannot make wheels.
pip wheel --use-pep517 --wheel-dir "$wheels" "${checkout:-$wheel}[all]"
mkdir "$wheels/own" && mv "$wheels"/watchtower_ha-*.whl "$wheels/own"
[ ! -e /etc/watchtower/watchtower.yaml ] || check_peers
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
pip install --no-index --no-deps "$wheels"/*.whl
# A checkout with local changes has the version that is installed, and then pip would keep the old code.
pip install --no-index --no-deps --force-reinstall "$wheels"/own/*.whl
"$home/bin/watchtower" --version
# Once the new program has run, the cluster may have data that the old one cannot read.
[ -z "$stopped" ] || [ -z "$has_peer" ] || install_peer --dry-run >/dev/null
previous=
systemctl try-restart watchtower-agent 2>/dev/null || true

# On Red Hat's systems, sudo does not look in /usr/local/bin.
case :$PATH: in
*:/usr/local/bin:*) ln -sf "$home/bin/watchtower" /usr/local/bin/ ;;
*) ln -sf "$home/bin/watchtower" /usr/bin/ ;;
esac

# With these two, the host can repair itself after a change of Python, and install another host.
install -m 755 "$0" "$home/install.sh.new" && mv "$home/install.sh.new" "$home/install.sh"
rm -f "$home"/watchtower_ha-*.whl
install -m 644 "$wheels"/own/*.whl "$home"
packages=$("$home/bin/python" -Ic 'import sysconfig; print(sysconfig.get_path("purelib"))')
for one in "$home"/lib/python3.*; do
  [ "$one" = "${packages%/*}" ] || rm -rf "$one"
done

[ -n "$has_peer" ] || exit 0
require_ready=
if [ -n "$stopped" ]; then
  # `install` goes back to the previous files only for a peer that it finds running.
  systemctl start watchtower
  stopped=
  [ -n "$new_secret" ] || require_ready=--require-ready
fi
install_peer $require_ready
