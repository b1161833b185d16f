# shellcheck shell=bash
# shellcheck disable=SC2154 # deploy/lab sets what all its parts use
# Processes of a lab's hosts, as deploy/lab sees them. The tests call it by the thousand,
# so what is asked often reads /proc and starts no process.

# init_of N: sets `init` to the id of the host's first process; fails when the host is off.
init_of() {
  init=''
  read -r init 2>/dev/null <"$dir/$1/init.pid" || return 1
  [[ /proc/$init/ns/net -ef /var/run/netns/$prefix$1 ]]
}

require_on() {
  init_of "$1" || die "host $prefix$1 is not running: 'lab start $prefix$1' boots it"
}

# inside N CMD…: in the host's namespaces.
inside() {
  require_on "$1"
  nsenter -t "$init" -n -m -u -p -- "${@:2}"
}

# process N NAME: sets `pid` to its id inside the host; fails when it is dead.
process() {
  local stat root
  init_of "$1" && read -r pid 2>/dev/null <"$dir/$1/$2.pid" || return 1
  # The host's own /proc is reached through its first process's root.
  root=/proc/$init/root
  read -r stat 2>/dev/null <"$root/proc/$pid/stat" || return 1
  [[ ${stat##*) } != [ZX]* ]]
}

ended() { ! process "$@"; }

# outer_pid N NAME: prints its id as this machine sees it.
outer_pid() {
  local status
  process "$1" "$2" || die "the $2 of host $prefix$1 is not running"
  while read -r status; do
    if [[ ${status%/status}/ns/pid -ef /proc/$init/ns/pid ]]; then
      status=${status#/proc/}
      echo "${status%/status}"
      return
    fi
  done < <(grep -lsE "^NSpid:.*[[:space:]]$pid$" /proc/[0-9]*/status)
  die "the $2 of host $prefix$1 has just ended"
}

# spawn N NAME LOG CMD…: starts CMD in the host, apart from this script.
spawn() {
  rm -f "$dir/$1/$2.pid"
  # The path and command are arguments, not text, so no quoting is needed.
  # shellcheck disable=SC2016
  inside "$1" bash -c '
    pidfile=$1 log=$2; shift 2
    setsid "$@" >>"$log" 2>&1 </dev/null 9>&- &
    echo $! >"$pidfile"' spawn "$dir/$1/$2.pid" "$dir/$1/$3.log" "${@:4}"
}

# pause SECONDS: reads from a pipe into which nothing is written. `sleep` would be a process
# for every look at what is waited for.
never=''
pause() {
  [[ -n $never ]] || exec {never}<> <(:)
  read -r -t "$1" -u "$never" || true
}

# wait_for SECONDS WHAT CMD…: polls CMD.
wait_for() {
  local until=$((SECONDS + $1)) what=$2
  shift 2
  while ! "$@" >/dev/null 2>&1; do
    ((SECONDS < until)) || die "waited in vain for $what"
    pause 0.02
  done
}

# end N daemon|engine TERM|KILL: ends it, and waits until it has.
end() {
  local n=$1 name=$2 signal=$3
  # A supervisor is told in the daemon's place: only then does nothing start it again. It
  # passes the signal on and ends after the daemon.
  if [[ $name = daemon ]] && process "$n" supervisor; then
    name=supervisor signal=${signal/KILL/USR1}
  fi
  process "$n" "$name" || { say "the $2 of $prefix$n is not running"; return 0; }
  inside "$n" kill "-$signal" "$pid" || ended "$n" "$name" ||
    die "could not signal the $2 of $prefix$n"
  wait_for "$stop_wait_s" "the $2 of $prefix$n to end" ended "$n" "$name"
}
