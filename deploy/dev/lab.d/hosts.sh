# shellcheck shell=bash
# shellcheck disable=SC2154 # deploy/lab sets what all its parts use
# The life of a lab's host: its network, its first process, its engine and its daemon.

# --- Networks ---------------------------------------------------------------

# The hosts' router and DNS server is the bridge itself. It has no route, so nothing gets past it.
router=$subnet.254 router6=fd00:${subnet//./:}::254

make_net() {
  ip netns add "$net"
  ip link add "$uplink" type veth peer name up0 netns "$net"
  ip -n "$net" -batch - <<TEXT
link add br0 address 02:00:00:00:02:54 type bridge forward_delay 0
addr add $router/24 dev br0
addr add $router6/64 dev br0 nodad
link set br0 up
link set up0 master br0 up
TEXT
  ip -batch - <<TEXT
addr add $subnet.1/24 dev $uplink
addr add $(address6 -9)/64 dev $uplink nodad
link set $uplink up
TEXT
  # Only a router that forwards answers "unreachable"; others drop packets silently.
  nsenter "--net=/var/run/netns/$net" tee /proc/sys/net/ipv4/ip_forward \
    /proc/sys/net/ipv6/conf/all/forwarding <<<1 >/dev/null
  read -r -t "$boot_wait_s" _ < <(
    exec setsid nsenter "--net=/var/run/netns/$net" "$here/lab.d/resolver" "$router" \
      2>>"$dir/resolver.log" </dev/null 9>&-
  ) || die "the lab's DNS server did not start: $(tail -n 3 "$dir/resolver.log")"
}

# make_host N ENGINE FOLDER
make_host() {
  local n=$1 kept=''
  mkdir -p "$dir/$n"/{engine,skep}
  [[ -z $web ]] || web_kept "$2" "$3"
  [[ ! -d $kept ]] || cp -a "$kept/." "$dir/$n/engine/"
  ip netns add "$prefix$n"
  ip -n "$net" -batch - <<TEXT
link add v$n type veth peer name eth0 netns $prefix$n
link set v$n master br0 up
TEXT
  ip -n "$prefix$n" -batch - <<TEXT
addr add $(address "$n")/24 dev eth0
addr add $(address6 "$n")/64 dev eth0 nodad
link set eth0 up
link set lo up
route add default via $router
route add default via $router6
TEXT
  echo "nameserver $router" >"$dir/$n/resolv.conf"
  printf '%s\n' "$2" "$3" >"$dir/$n/host"
}

# --- Power ------------------------------------------------------------------

boot() { # N: namespaces and the first process
  local n=$1 pid
  ! init_of "$n" || die "host $prefix$n is running"
  rm -f "$dir/$n"/{*.pid,*.sock}
  # Ends at once, with nothing read, when the host fails to boot.
  read -r -t "$boot_wait_s" pid < <(
    exec setsid nsenter "--net=/var/run/netns/$prefix$n" unshare -m -u -p --fork \
      "$here/lab.d/first-process" "$prefix$n" "$dir/hosts" "$dir/$n/resolv.conf" \
      2>>"$dir/$n/init.log" </dev/null 9>&-
  ) || die "host $prefix$n did not boot: $(tail -n 3 "$dir/$n/init.log")"
  echo "$pid" >"$dir/$n/init.pid"
}

power_off() { # N: every process of the host, whatever state a crash left it in
  local pids tries
  if init_of "$1"; then kill -9 "$init" 2>/dev/null || true; else init=''; fi
  for ((tries = 0; tries < 500; tries++)); do
    # The first process is the last to go, when the kernel has ended all others.
    if [[ ! -e /proc/${init:-none} ]]; then
      pids=$(ip netns pids "$prefix$1" 2>/dev/null || true)
      [[ -n $pids ]] || break
      # shellcheck disable=SC2086 # a list of ids
      kill -9 $pids 2>/dev/null || true
    fi
    pause 0.01
  done
  rm -f "$dir/$1/init.pid"
}

start() { # N
  boot "$1"
  start_engine "$1"
  [[ -e $dir/engines-only ]] || start_daemon "$1"
  await_engine "$1"
  [[ -e $dir/engines-only ]] || await_daemon "$1"
}

stop() { # N
  ! daemon_runs "$1" || end "$1" daemon TERM
  ! process "$1" engine || end "$1" engine TERM
  power_off "$1"
}

# --- The engine -------------------------------------------------------------

# engine_of N: sets `engine` to what the host was made with, such as 28+containerd, and
# `folder` to its programs; both are empty for the dockerd in PATH.
engine_of() { { read -r engine; read -r folder; } <"$dir/$1/host" || true; }

start_engine() {
  local n=$1 engine folder version root kept='' flags=()
  require_on "$n"
  ended "$n" engine || die "the engine of $prefix$n is running"
  engine_of "$n"
  if [[ -n $folder && ! -x $folder/dockerd ]]; then
    # Somebody cleared the place where engines are kept; it gets this one again.
    version=${engine%+containerd}
    [[ $folder != */"$version"/bin ]] || kept=${folder%/*/*}
    folder=$(SKEP_ENGINES_DIR=$kept "$here/engine" "$version" 9>&-) || die "$prefix$n has no engine"
  fi
  if [[ $engine = *+containerd && ${engine%%[.+]*} -ge 28 ]]; then
    flags=(--feature containerd-snapshotter=true)
  elif [[ $engine = *+containerd ]]; then
    # Older engines have no flag for it.
    echo '{"features": {"containerd-snapshotter": true}}' >"$dir/$n/engine.json"
    flags=(--config-file "$dir/$n/engine.json")
  fi
  # A crashed dockerd's pid file would name an unrelated process; its socket would seem to
  # be that of the new one.
  root=/proc/$init/root
  rm -f "$root/run/docker.pid" "$(engine_sock "$n")"
  # This machine's own engine finds lab.d/containerd first.
  # shellcheck disable=SC2086 # flags are words
  spawn "$n" engine engine env "PATH=${folder:-$here/lab.d}:$PATH" \
    dockerd --host "unix://$(engine_sock "$n")" \
    --data-root "$dir/$n/engine" --exec-root /run/docker --pidfile /run/docker.pid \
    --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent "/$prefix-lab" \
    ${flags[@]+"${flags[@]}"} ${SKEP_LAB_ENGINE_FLAGS:-}
}

await_engine() {
  local n=$1 until=$((SECONDS + boot_wait_s)) version
  # Asks once the socket is there: dockerd makes it early and answers when it is ready, and
  # clients that ask in vain would take the processor from it.
  until [[ -S $(engine_sock "$n") ]] && version=$(timeout "$boot_wait_s" \
    docker -H "unix://$(engine_sock "$n")" version -f '{{.Server.Version}}' 2>/dev/null); do
    ! ended "$n" engine || die "the engine of $prefix$n has ended. Its last words:
$(tail -n 5 "$dir/$n/engine.log")"
    ((SECONDS < until)) || die "the engine of $prefix$n does not answer (see $dir/$n/engine.log)"
    pause 0.02
  done
  echo "${version%%[+~-]*}" >"$dir/$n/engine.version"
}

# --- The daemon -------------------------------------------------------------

# daemon_runs N: or is about to be started again.
daemon_runs() { process "$1" supervisor || process "$1" daemon; }

start_daemon() {
  local n=$1 name=daemon supervisor=()
  ! daemon_runs "$n" || die "the daemon of $prefix$n is running"
  if [[ -e $dir/supervise ]]; then
    name=supervisor supervisor=("$here/lab.d/supervisor" "$dir/$n/daemon.pid")
  fi
  rm -f "$dir/$n/daemon.pid" "$(daemon_sock "$n")"
  # With the variables that its unit gives it on real hosts.
  # shellcheck disable=SC2046,SC2086 # flags are words
  spawn "$n" "$name" daemon ${supervisor[@]+"${supervisor[@]}"} \
    env $(sed -n 's/^Environment=//p' "$here/../skep.service") \
    "SKEP_DOCKER_SOCKET=$(docker_sock "$n")" ${SKEP_LAB_DAEMON_ENV:-} \
    "$skep" daemon --data-dir "$dir/$n/skep" --socket "$(daemon_sock "$n")" \
    --engine "unix://$(engine_sock "$n")" --hostname "$prefix$n" \
    --listen-addr 0.0.0.0:2377 --log-level "${SKEP_LAB_LOG_LEVEL:-info}" \
    ${SKEP_LAB_DAEMON_FLAGS:-}
}

await_daemon() {
  local n=$1 until=$((SECONDS + boot_wait_s))
  until [[ -S $(daemon_sock "$n") ]] &&
    "$skep" --socket "$(daemon_sock "$n")" info >/dev/null 2>&1; do
    daemon_runs "$n" || die "the daemon of $prefix$n has ended. Its last words:
$(tail -n 5 "$dir/$n/daemon.log")"
    ((SECONDS < until)) || die "the daemon of $prefix$n does not answer (see $dir/$n/daemon.log)"
    pause 0.02
  done
}
