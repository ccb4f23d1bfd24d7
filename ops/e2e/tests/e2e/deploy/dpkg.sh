# shellcheck shell=sh
# Installs, upgrades and purges the package in the working directory with dpkg. $1 is the
# configuration of the earlier releases. It needs user and mount namespaces of its own.
PATH=$PATH:/usr/sbin:/sbin
mkdir -p earlier/DEBIAN earlier/etc/conclave system/etc system/usr/share system/var/lib/dpkg system/var/log
# dpkg removes empty directories.
touch system/usr/share/other
cp "$1" earlier/etc/conclave/conclave.hcl
echo /etc/conclave/conclave.hcl >earlier/DEBIAN/conffiles
dpkg-deb --field conclave_*.deb | sed 's/^Version: .*/Version: 0.0.1/' >earlier/DEBIAN/control
chmod -R u=rwX,go=rX earlier
dpkg-deb --build earlier earlier.deb

# The package's scripts must see only the test's directories, and no systemd. Only one user is mapped.
printf '%s:x:0:0::/:/bin/sh\n' root conclave >system/etc/passwd
printf '%s:x:0:\n' root conclave >system/etc/group
mount -t tmpfs none /run
mkdir /run/test
mount --bind . /run/test
cd /run/test || exit
export TMPDIR=/run
for directory in usr/share var etc; do mount --bind "system/$directory" "/$directory"; done
apply() { dpkg --root=/run/test/system --force-script-chrootless --force-depends "$@" </dev/null; }

apply --install earlier.deb
apply --install conclave_*.deb
cmp earlier/etc/conclave/conclave.hcl /etc/conclave/conclave.hcl
test ! -e /var/backups/conclave
apply --purge conclave
test ! -e /etc/conclave/conclave.hcl

apply --install conclave_*.deb
cmp /usr/share/conclave/conclave.hcl /etc/conclave/conclave.hcl
test -d /var/backups/conclave
echo '# edited' >/etc/conclave/conclave.hcl
apply --install conclave_*.deb
apply --remove conclave
apply --install conclave_*.deb
grep -q edited /etc/conclave/conclave.hcl
apply --purge conclave
test ! -e /etc/conclave/conclave.hcl
