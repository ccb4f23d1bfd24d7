#!/bin/sh
# Assembles the image's file system: the programs, the libraries that they were linked against,
# the CA certificates, BusyBox, and the licences of all these.
set -eu
umask 022

programs=${1:?usage: rootfs.sh PROGRAM_DIRECTORY NEW_DIRECTORY}
root=${2:?usage: rootfs.sh PROGRAM_DIRECTORY NEW_DIRECTORY}
busybox=$(command -v busybox) || { echo "rootfs.sh: install busybox" >&2; exit 1; }

mkdir "$root" "$root/bin" "$root/etc"
strip -o "$root/bin/conclave" "$programs/conclave"
strip -o "$root/bin/conclaved" "$programs/conclaved"
ln -s conclave "$root/bin/vault"
install "$(dirname "$0")/docker-entrypoint.sh" "$busybox" "$root/bin"
"$busybox" --list | grep -vx busybox | while read -r applet; do
  ln -s busybox "$root/bin/$applet"
done

ldd "$programs/conclave" "$programs/conclaved" "$busybox" | grep -o '/[^ ]* (0x' | sort -u |
  while read -r library _; do
    install -D "$library" "$root$library"
  done
install -D -m 644 -t "$root/etc/ssl/certs" /etc/ssl/certs/ca-certificates.crt

source=$(dirname "$0")/../..
install -D -m 644 "$source/LICENSE" "$root/usr/share/doc/conclave/copyright"
"$source/ops/packaging/notices.sh" >"$root/usr/share/doc/conclave/THIRD-PARTY-NOTICES"
for file in /usr/share/doc/busybox/copyright /usr/share/doc/ca-certificates/copyright \
  /usr/share/doc/libc6/copyright /usr/share/doc/libgcc-s1/copyright /usr/share/common-licenses/*GPL-[23]*; do
  # Other distributions keep these elsewhere.
  if [ -f "$file" ]; then
    install -D -m 644 "$file" "$root$file"
  else
    echo "rootfs.sh: the image lacks the licence in $file" >&2
  fi
done

printf '%s\n' root:x:0:0::/:/bin/sh conclave:x:100:1000::/home/vault:/bin/sh >"$root/etc/passwd"
printf '%s\n' root:x:0: conclave:x:1000: >"$root/etc/group"
