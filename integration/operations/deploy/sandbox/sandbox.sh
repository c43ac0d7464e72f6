#!/bin/bash
# A Debian machine with systemd, Podman and Kubernetes, in namespaces of its own. Its root is an
# unprivileged ID outside, so it cannot change the host's settings, services or firewall.
#
# usage, as root in the repository root:  sandbox.sh STEP
#   test ARG...  boots a new machine, runs bin/deploy.test with the packages in dist/, and deletes the machine
#   install      installs Debian and the tools, as the other steps do if necessary
#   up, down     boots a new machine with those files, or deletes it
#   run CMD...   runs a command in it
#
# The first run installs Debian and, with micromamba, Kubernetes into SANDBOX (about 2 GiB).
set -euo pipefail
dir=${SANDBOX:-/var/tmp/trivium-sandbox}
base=1000000
cgroup=$(findmnt -nt cgroup2 -o TARGET | head -1)/trivium-sandbox
scripts=$(dirname "$0")

install_tools() {
	micromamba create -q -y -p "$dir/tools" -c conda-forge kubernetes-{server,node,client}=1.34 kubernetes-helm etcd docker-compose
	mkdir -p "$dir/bin"
	for tool in etcd helm docker-compose kube{ctl,let,-apiserver,-controller-manager,-scheduler}; do
		ln -f "$(find "$dir/tools" -type f -name $tool -size +1M | head -1)" "$dir/bin/"
	done
}

install_debian() (
	command -v mmdebstrap >/dev/null || { apt-get update -qq && apt-get install -y -qq --no-install-recommends mmdebstrap; }
	rm -rf "$dir/debian"
	PATH=/usr/sbin:/usr/bin:/sbin:/bin unshare -m mmdebstrap --variant=apt --dpkgopt=force-unsafe-io \
		--include=systemd,dbus,iproute2,iptables,curl,jq,openssl,rpm,dnsmasq-base \
		--include=podman,netavark,aardvark-dns,catatonit,crun,runc,containerd,containernetworking-plugins \
		bookworm "$dir/debian"
	cd "$dir/debian"
	echo '127.0.0.1 localhost sandbox' >etc/hosts
	echo sandbox >etc/hostname
	echo 'nameserver 127.0.0.1' >etc/resolv.conf
	rm -f etc/systemd/system/*.wants/{containerd,podman}*
	cat >etc/containers/containers.conf <<-'END'
		[containers]
		cgroups = "disabled"
		default_ulimits = []
		[engine]
		runtime = "crun"
		cgroup_manager = "cgroupfs"
		[network]
		network_backend = "netavark"
	END
	# Podman takes itself for rootless here, and would start its DNS server and health checks in a user session.
	for program in systemd-run systemctl; do
		mv usr/bin/$program{,.real}
		printf '#!/bin/bash\nexec -a %s /usr/bin/%s.real "${@/#--user/--system}"\n' $program $program >usr/bin/$program
		chmod +x usr/bin/$program
	done
	find . -print0 | /usr/bin/python3 -c "
import os, sys
for path in sys.stdin.read().split('\0')[:-1]:
    s = os.lstat(path)
    if s.st_uid < $base:
        os.lchown(path, s.st_uid + $base, s.st_gid + $base)"
)

install() {
	mkdir -p "$dir"
	version=$(declare -f install_tools install_debian | sha256sum)
	if [ "$(cat "$dir/installed" 2>/dev/null)" != "$version" ]; then
		install_tools
		install_debian
		echo "$version" >"$dir/installed"
	fi
}

run() (
	mkdir -p "$cgroup/shell"
	echo $BASHPID >"$cgroup/shell/cgroup.procs"
	exec nsenter -t "$(cat "$dir/pid")" -a env -i -C /share/src/integration/operations/deploy HOME=/root PATH=/usr/sbin:/usr/bin:/share/bin \
		KUBECONFIG=/k/admin.conf DOCKER_HOST=unix:///run/podman/podman.sock "$@"
)

up() {
	down
	install
	cp -a "$dir/debian" "$dir/root"
	mkdir -p "$dir/share/src" "$dir/share/dist" "$cgroup"
	cp -al "$dir/bin" "$dir/share/bin"
	cp bin/deploy.test "$dir/share/bin"
	cp dist/*.deb dist/*.rpm "$dir/share/dist"
	cp -r --parents LICENSE bin/LICENSES-go.txt protocols/admin/console/static/lib/LICENSES.txt cmd/trivium/deploy docs/guides/{secure-cluster,upgrade,backup,recovery}.md integration/operations/deploy/sandbox "$dir/share/src"
	cp dist/linux-*/trivium "$dir/share/src"
	chmod -R a+rX "$dir/share"
	chown -R $base:$base "$cgroup"
	setsid -f /usr/bin/python3 "$scripts/boot.py" "$dir" "$cgroup" $base >"$dir/pid" 2>"$dir/boot.log"
	for _ in $(seq 120); do
		sleep 1
		! run systemctl is-active -q multi-user.target 2>/dev/null || return 0
	done
	echo "the sandbox did not boot: $(cat "$dir/boot.log")" >&2
	return 1
}

down() {
	for _ in $(seq 60); do
		if [ ! -d "$cgroup" ]; then
			rm -rf "$dir/root" "$dir/share" "$dir/pid"
			return
		fi
		echo 1 >"$cgroup/cgroup.kill"
		sleep 1
		find "$cgroup" -depth -type d -delete 2>/dev/null || true
	done
	echo "the processes in $cgroup did not end" >&2
	return 1
}

case $1 in
test)
	trap down EXIT
	up
	run deploy.test -sandbox "${@:2}"
	;;
install | up | down | run) "$@" ;;
*) exit 2 ;;
esac
