"""usage: boot.py DIR CGROUP BASE

Boots DIR/root with systemd, in namespaces of its own, and prints the PID of systemd. The IDs from BASE on
are its users. DIR/share is mounted at /share.
"""
import ctypes
import os
import subprocess
import sys

CLONE_NEWUSER = 0x10000000
CLONE_OTHERS = 0x6E020000  # mount, cgroup, UTS, IPC, PID and network
MNT_DETACH = 2

MOUNTS = """
mount --make-rprivate /
mount --bind root root
cd root
mount -t proc proc proc
mount -t sysfs -o ro sys sys
mount -t cgroup2 none sys/fs/cgroup
mount -t tmpfs -o mode=755 dev dev
for device in null zero full random urandom tty; do
    touch dev/$device
    mount --bind /dev/$device dev/$device
done
mkdir -p dev/pts dev/shm old share
mount -t devpts -o newinstance,ptmxmode=666 pts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s null dev/kmsg
mount --bind ../share share
"""

directory, cgroup, base = sys.argv[1:]
libc = ctypes.CDLL(None, use_errno=True)


def check(result):
    if result:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def write(path, text):
    with open(path, "w") as file:
        file.write(text)


# Only a process outside the user namespace may map a range of IDs into it.
unshared, mapped = os.pipe(), os.pipe()
if child := os.fork():
    os.read(unshared[0], 1)
    for name in "uid_map", "gid_map":
        write(f"/proc/{child}/{name}", f"0 {base} 65536")
    os.write(mapped[1], b"x")
    sys.exit()
write(cgroup + "/cgroup.procs", str(os.getpid()))
check(libc.unshare(CLONE_NEWUSER))
os.write(unshared[1], b"x")
os.read(mapped[0], 1)
os.setgroups([])
os.setresgid(0, 0, 0)
os.setresuid(0, 0, 0)

# The first child in the new PID namespace is its init.
check(libc.unshare(CLONE_OTHERS))
if child := os.fork():
    print(child, flush=True)
    os.waitpid(child, 0)
    sys.exit()
os.environ.clear()
os.environ.update(PATH="/usr/sbin:/usr/bin:/sbin:/bin", container="other")
subprocess.run(["sh", "-ec", MOUNTS], cwd=directory, check=True)
os.chdir(directory + "/root")
check(libc.pivot_root(b".", b"old"))
os.chdir("/")
check(libc.umount2(b"/old", MNT_DETACH))
subprocess.run(["mount", "--make-rshared", "/"], check=True)
os.execv("/lib/systemd/systemd", ["systemd"])
