# shellcheck shell=sh
# The steps of `skep swarm setup` on a host. The command sends this file with a call of one
# function, which runs as root. Errors have the form of skep's own: `Error:`, then `Hint:`.
set -eu
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH
# Root's current context may be that of another swarm.
export SKEP_CONTEXT=default NO_COLOR=1 LC_ALL=C DEBIAN_FRONTEND=noninteractive
unset SKEP_HOST
umask 022
cd /

fail() {
  printf 'Error: %s\n' "$1" >&2
  [ $# -lt 2 ] || printf 'Hint: %s\n' "$2" >&2
  exit 1
}
has() { command -v "$1" >/dev/null; }
has_daemon() { "$1" daemon --help 2>/dev/null | grep -q -e --data-dir; }
info() { skep --timeout 5s info --format json; }

# make_scratch PARENT: sets `scratch` to a folder that goes with the shell.
make_scratch() {
  scratch=$(mktemp -d "$1/.skep-setup.XXXXXX")
  trap 'rm -rf "$scratch"' EXIT
  trap 'exit 1' HUP INT PIPE TERM
}

# receive FILE BYTES: from stdin.
receive() {
  cat >"$1"
  [ "$(wc -c <"$1")" -eq "$2" ] || fail "the upload was cut short" "run the command again"
}

# Prints facts about the host, and changes nothing.
probe() {
  echo "system=$(uname -s)"
  [ "$(uname -s)" = Linux ] || return 0
  echo "machine=$(uname -m)"
  echo "identity=$(uname -n) $(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/net)"
  [ ! -d /run/systemd/system ] || echo has=systemd
  for program in apt-get dockerd ip nft iptables; do
    if has "$program"; then echo "has=$program"; fi
  done
  if has dpkg; then echo "architecture=$(dpkg --print-architecture)"; fi
  if has docker; then
    # The engine's own socket: root's docker context may be that of another host.
    echo "docker-swarm=$(timeout 10 docker -H unix:///var/run/docker.sock info \
      --format '{{.Swarm.LocalNodeState}}' 2>/dev/null | head -n 1)"
  fi
  if has_daemon skep; then
    echo has=skep
    echo "info=$(info 2>/dev/null)"
  fi
}

# Starts the daemon if it does not answer, and prints its info once its state has settled.
start() {
  if ! info >/dev/null 2>&1; then
    systemctl daemon-reload >&2
    systemctl enable --now skep >&2
  fi
  until=$(($(date +%s) + 45))
  until state=$(info 2>/dev/null) && [ "${state#*'"LocalNodeState":"pending"'}" = "$state" ]; do
    [ "$(date +%s)" -lt "$until" ] ||
      fail "the daemon failed to start within 45 s" "see journalctl -u skep on the host"
    sleep 0.2
  done
  printf '%s\n' "$state"
}

# check_version OFFERED WANTED: any version will do if WANTED is empty.
check_version() {
  case $1 in "${2:-$1}" | "$2"[-+~]*) return ;; esac
  fail "cannot install Skep $1, because the swarm runs $2" \
    "pass --package with version $2, or upgrade the swarm first: skep swarm upgrade"
}

apt_install() {
  apt-get install -y -q --no-remove -o DPkg::Lock::Timeout=120 \
    -o Dpkg::Options::=--force-confold "$1" >"$scratch/log" 2>&1
}

# install_package BYTES VERSION: from stdin.
install_package() {
  make_scratch /var/tmp
  package=$scratch/skep.deb
  receive "$package" "$1"
  [ "$(dpkg-deb -f "$package" Package)" = skep ] ||
    fail "the file is not a Skep package" "build a package with deploy/package"
  built_for=$(dpkg-deb -f "$package" Architecture)
  needed=$(dpkg --print-architecture)
  [ "$built_for" = "$needed" ] ||
    fail "the package is for $built_for, and the host is $needed" \
      "add --package skep_VERSION_$needed.deb"
  check_version "$(dpkg-deb -f "$package" Version)" "$2"
  # A fresh host has no package lists, or outdated ones.
  if ! apt_install "$package"; then
    apt-get update -q >/dev/null 2>&1 || true
    apt_install "$package" || fail "apt-get failed to install the package:
$(tail -n 8 "$scratch/log")"
  fi
  [ ! -e /usr/local/bin/skep ] ||
    fail "/usr/local/bin/skep hides the package's binary" \
      "remove it and /etc/systemd/system/skep.service, then run systemctl restart skep"
  start
}

# install_binary BYTES VERSION UNIT SETTINGS: from stdin, to where deploy/install puts it.
install_binary() {
  mkdir -p /usr/local/bin
  make_scratch /usr/local/bin
  binary=$scratch/skep
  receive "$binary" "$1"
  chmod 0755 "$binary"
  version=$("$binary" --version 2>&1) ||
    fail "this binary cannot run on the host: $version" "pass --package FILE.deb"
  has_daemon "$binary" ||
    fail "this binary is a client, without the daemon" "pass --package FILE.deb"
  check_version "${version##* }" "$2"
  completions=/usr/local/share/bash-completion/completions
  mkdir -p /etc/systemd/system /etc/skep "$completions"
  printf %s "$3" >/etc/systemd/system/skep.service
  [ -e /etc/skep/skep.toml ] || printf %s "$4" >/etc/skep/skep.toml
  # Comes after the unit: a host that has the binary counts as installed.
  mv "$binary" /usr/local/bin/skep
  /usr/local/bin/skep completion bash >"$completions/skep"
  start
}

# find_address [INTERFACE|CIDR]: sets `address`, which is empty if the daemon is to choose.
find_address() {
  address=$1
  case $1 in
    '') ;;
    */*)
      address=$(ip -o addr show to "$1" | awk '{ sub("/.*", "", $4); print $4; exit }')
      [ -n "$address" ] || fail "the host has no address in $1" "check --advertise-addr"
      ;;
    *)
      ip link show dev "$1" >/dev/null 2>&1 ||
        fail "the host has no interface $1" "check --advertise-addr"
      ;;
  esac
}

# init ADVERTISE [FLAG…]
init() {
  find_address "$1"
  shift
  # Its output has a join token.
  skep swarm init ${address:+"--advertise-addr=$address"} "$@" >/dev/null
  info
}

# join ADVERTISE TOKEN MANAGER…
join() {
  find_address "$1"
  secret=$2
  shift 2
  # printf is built into the shell, so no process has the token as an argument.
  printf %s "$secret" | skep --timeout 60s swarm join --token-file /dev/stdin \
    ${address:+"--advertise-addr=$address"} -- "$@" >/dev/null
  info
}

# token ROLE
token() { skep swarm join-token --quiet "$1"; }

# Prints the managers' addresses on one line, then a line of JSON for each node.
nodes() {
  managers=$(skep node ls --quiet --filter role=manager)
  # shellcheck disable=SC2086 # ids are words
  addresses=$(skep node inspect --format '{{with .ManagerStatus}}{{.Addr}}{{end}}' $managers)
  printf %s "$addresses" | tr '\n' ' '
  echo
  skep node ls --format json
}

# issue_context NAME: prints an administrator's context, and leaves no copy on the host.
issue_context() {
  make_scratch /run
  export SKEP_CONFIG_DIR="$scratch"
  skep context create -- "$1" >/dev/null
  skep context export -- "$1" -
}
