#!/bin/sh
# Installs Debian packages without starting or enabling their services. Runs as root.
# Usage: install-debian.sh SCRATCH_PARENT PACKAGE...
set -eu
scratch=$(mktemp -d "$1/apt.XXXXXX")
shift

boot_links() {
    find /etc/systemd/system /etc/rc?.d -type l 2>/dev/null | sort
}

# The packages enable their services as usual and are then disabled, because an upgrade would enable
# a service that has never been enabled.
disable_new_services() {
    boot_links | comm -13 "$scratch/links" - | while read -r link; do
        case $link in
        /etc/systemd/*) rm -f "$link" ;;
        /etc/rc2.d/S*) update-rc.d "${link#/etc/rc2.d/S??}" disable ;;
        esac
    done
    rm -r "$scratch"
}

boot_links >"$scratch/links"
trap disable_new_services EXIT
trap 'exit 1' HUP INT TERM

# Package scripts start services through these programs.
for name in invoke-rc.d deb-systemd-invoke systemctl; do
    printf '#!/bin/sh\n' >"$scratch/$name"
    chmod +x "$scratch/$name"
done

export DEBIAN_FRONTEND=noninteractive
apt-get -qq update
apt-get -qqy -o "DPkg::Path=$scratch:/usr/sbin:/usr/bin:/sbin:/bin" \
    install --no-install-recommends --no-remove "$@"
