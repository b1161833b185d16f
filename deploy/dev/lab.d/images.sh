# shellcheck shell=bash
# shellcheck disable=SC2154 # deploy/lab sets what all its parts use
# Images for a lab's engines.

# web_root FOLDER: a root file system whose web server says which container answers.
web_root() {
  local root=$1 busybox
  busybox=$(command -v busybox) || die "no busybox: apt-get install busybox-static"
  mkdir -p "$root"/{bin,tmp,www/cgi-bin}
  cp -p "$busybox" "$root/bin/busybox"
  # Busybox links without starting a program for each, in half of the time.
  # shellcheck disable=SC2016 # expanded by its shell
  "$busybox" sh -c 'cd "$1"; shift; for applet; do ln -s busybox "$applet"; done' links \
    "$root/bin" sh httpd cat echo hostname sleep kill env wget nc date true false seq dd ls
  # shellcheck disable=SC2016 # expanded in the container
  printf '%s\n' '#!/bin/sh' 'printf "Content-Type: text/plain\r\n\r\n"' \
    'client=${REMOTE_ADDR#[}; client=${client%]}' \
    'echo "Hello from $(hostname) to ${client#::ffff:}"' >"$root/www/cgi-bin/index.cgi"
  # As process 1 the server would ignore SIGTERM; the shell passes it on.
  # shellcheck disable=SC2016 # expanded in the container
  printf '%s\n' '#!/bin/sh' 'echo "web is up on port ${PORT:-80}"' \
    'httpd -f -vv -p "${PORT:-80}" -h /www &' 'trap "kill $!; exit 0" TERM INT' 'wait' \
    >"$root/bin/web"
  chmod 755 "$root/bin/web" "$root/www/cgi-bin/index.cgi"
}

# web_image WORK REF: writes WORK/image.tar, an archive for `docker load`. `docker import`
# would give the image another id on every engine, and be asked for it and back again.
web_image() {
  local work=$1 ref=$2 layer config created arch
  [[ $ref =~ ^[a-z0-9][A-Za-z0-9._:/-]*$ ]] || die "'$ref' is no name for an image"
  [[ ${ref##*/} = *:* ]] || ref+=:latest
  web_root "$work/web"
  mkdir "$work/image"
  # The same busybox makes the same image: nothing in it says when or where it was made.
  created=$(date -u -r "$work/web/bin/busybox" +%Y-%m-%dT%H:%M:%SZ)
  tar -C "$work/web" -c --sort=name --mtime="$created" --owner=0 --group=0 --numeric-owner \
    -f "$work/image/layer.tar" .
  layer=$(sha256sum <"$work/image/layer.tar")
  case $(uname -m) in
    x86_64) arch=amd64 ;;
    aarch64) arch=arm64 ;;
    *) arch=$(dpkg --print-architecture) ;;
  esac
  printf '%s' '{"architecture":"'"$arch"'","os":"linux","created":"'"$created"'",' \
    '"config":{"Cmd":["/bin/web"],"Env":["PATH=/bin"],"ExposedPorts":{"80/tcp":{}}},' \
    '"history":[{"created":"'"$created"'","comment":"deploy/lab image --build-web"}],' \
    '"rootfs":{"type":"layers","diff_ids":["sha256:'"${layer%% *}"'"]}}' >"$work/image/config"
  config=$(sha256sum <"$work/image/config")
  config=${config%% *}.json
  mv "$work/image/config" "$work/image/$config"
  printf '[{"Config":"%s","RepoTags":["%s"],"Layers":["layer.tar"]}]' "$config" "$ref" \
    >"$work/image/manifest.json"
  tar -C "$work/image" -cf "$work/image.tar" manifest.json "$config" layer.tar
}

# web_kept ENGINE FOLDER: sets `kept` to where the data of such an engine is kept, once it
# has the web image `web`; to nothing for engines that keep images in containerd's database.
web_kept() {
  local programs
  kept=''
  [[ $1 != *+containerd && " ${SKEP_LAB_ENGINE_FLAGS:-}" != *" --storage-driver"* ]] || return 0
  # Other programs or another script may make other data.
  programs=("$(PATH="${2:+$2:}$PATH" type -P dockerd)" "$(type -P busybox)" "$here/lab.d/images.sh")
  kept=$({ echo "$web"; stat -L -c '%n %s %Y' "${programs[@]}"; } | sha256sum)
  kept=${dir%/*}/web.${kept:0:16}
}

# provide_web: gives the engines that started without the web image `web` that image, and
# keeps their data for the next lab: loading it into an engine takes longer than starting one.
provide_web() {
  local n engine folder kept part missing=()
  for n in $(made); do [[ -d $dir/$n/engine/image/overlay2/imagedb/content/sha256 &&
    -n $(ls "$dir/$n/engine/image/overlay2/imagedb/content/sha256") ]] || missing+=("$n"); done
  ((${#missing[@]})) || return 0
  (image --build-web "$web" >/dev/null)
  for n in "${missing[@]}"; do
    engine_of "$n"
    web_kept "$engine" "$folder"
    [[ -n $kept && ! -d $kept && -d $dir/$n/engine/image/overlay2 ]] || continue
    part=$(mktemp -d "$kept.XXXXXX")
    cp -a "$dir/$n"/engine/{image,overlay2} "$part/"
    # Another lab may have been quicker.
    mv -T "$part" "$kept" 2>/dev/null || rm -rf "$part"
  done
}

# saved_image WORK REF: writes WORK/image.tar out of the first engine that has REF.
saved_image() {
  local n source='' engines=()
  for n in "${on[@]}"; do engines+=("unix://$(engine_sock "$n")"); done
  for source in "${engines[@]}" "${DOCKER_HOST:-unix:///var/run/docker.sock}"; do
    if docker -H "$source" image inspect "$2" >/dev/null 2>&1; then
      docker -H "$source" save -o "$1/image.tar" "$2"
      return
    fi
  done
  die "neither a lab host nor this machine's engine has image $2"
}

image() {
  local ref=${1:-} n work jobs=() on=()
  [[ -n $ref ]] || die "image takes an image's name, or --build-web"
  for n in $(made); do ! init_of "$n" || on+=("$n"); done
  ((${#on[@]})) || die "no host is running: 'lab up N' first"
  work=$(mktemp -d "$dir/image.XXXXXX")
  # shellcheck disable=SC2064 # the folder that it is now
  trap "rm -rf '$work'" EXIT
  if [[ $ref = --build-web ]]; then
    ref=${2:-skep/web:1}
    web_image "$work" "$ref"
  else
    saved_image "$work" "$ref"
  fi
  for n in "${on[@]}"; do
    docker -H "unix://$(engine_sock "$n")" load -q -i "$work/image.tar" >/dev/null &
    jobs+=($!)
  done
  for n in "${jobs[@]}"; do wait "$n" || die "an engine refused the image"; done
  echo "$ref"
}
