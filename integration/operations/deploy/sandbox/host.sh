#!/bin/bash
# Further machines inside the sandbox. Machine N is mqN.example.com at 10.79.0.N, and has its own files, network and systemd.
# It also has the name brokerN.example.com.
#
# usage:  host.sh STEP N
#   create      makes a machine without Trivium, and boots it
#   boot, kill  starts it, or ends all its processes at once
#   delete      kills it and deletes its files
#   run CMD     runs a shell command in the home directory of its root
set -euo pipefail
step=$1 n=$2
name=mq$n
root=/hosts/$name

create() {
	if [ ! -e /sys/class/net/hosts ]; then
		ip link add hosts type bridge
		ip address add 10.79.0.254/24 dev hosts
		ip link set hosts up
		for i in 1 2 3; do echo "10.79.0.$i mq$i.example.com broker$i.example.com"; done >>/etc/hosts
	fi
	ip netns add "$name"
	ip link add "$name" type veth peer eth0 address "02:00:00:00:00:0$n" netns "$name"
	ip link set "$name" master hosts up
	nsenter "--net=/run/netns/$name" ip address add "10.79.0.$n/24" dev eth0
	nsenter "--net=/run/netns/$name" ip link set eth0 up

	mkdir -p "$root"/{dev,old,proc,root,run,sys,tmp,var/{lib,log/apt,tmp}}
	chmod 1777 "$root/tmp"
	cp -al /usr "$root" # dpkg replaces files, and never writes into them
	cp -a /bin /sbin /lib* /etc "$root"
	cp -a /var/cache "$root/var"
	cp -a /var/lib/{apt,dpkg} "$root/var/lib"
	echo "$name" >"$root/etc/hostname"
	systemd-id128 new >"$root/etc/machine-id"
	printf '#!/bin/sh\nexec "$@"\n' >"$root/usr/bin/sudo"
	chmod +x "$root/usr/bin/sudo"
	boot
}

boot() {
	systemd-run --quiet --collect --unit "$name" --property Delegate=yes --property KillSignal=SIGKILL \
		nsenter "--net=/run/netns/$name" unshare --mount --uts --ipc --cgroup --pid --fork "$(realpath "$0")" init "$n"
	for _ in $(seq 120); do
		sleep 1
		! run 'test ! -e /hosts && systemctl is-active -q multi-user.target' 2>/dev/null || return 0
	done
	journalctl --unit "$name" >&2
	return 1
}

# init is the first process of the machine.
init() {
	mount --bind "$root" "$root"
	cd "$root"
	mount -t proc proc proc
	mount -t sysfs -o ro sys sys
	mount -t cgroup2 none sys/fs/cgroup
	mount --rbind /dev dev
	pivot_root . old
	umount --lazy /old
	mount --make-rshared /
	exec env -i container=other /lib/systemd/systemd
}

run() {
	parent=$(systemctl show --value --property MainPID "$name")
	status=$(grep -lsx "PPid:.$parent" /proc/[0-9]*/status || true)
	[ "$parent" != 0 ] && nsenter --target "${status//[^0-9]/}" --mount --uts --ipc --net --pid env -i -C /root HOME=/root PATH=/usr/sbin:/usr/bin bash -c "$*"
}

case $step in
create | boot | init | run) "$step" "${@:3}" ;;
kill) systemctl stop "$name" ;;
delete)
	systemctl stop "$name" || true
	ip link delete "$name"
	ip netns delete "$name"
	rm -rf "$root"
	;;
*) exit 2 ;;
esac
