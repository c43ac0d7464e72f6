package bench

import (
	"fmt"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// seccompNotification is struct seccomp_notif of seccomp_unotify(2).
type seccompNotification struct {
	id uint64
	_  [72]byte
}

// seccompResponse is struct seccomp_notif_resp.
type seccompResponse struct {
	id    uint64
	_     [12]byte
	flags uint32
}

// delaySyncs delays each fsync and fdatasync of this process, and of those that it starts from now on. It cannot
// be undone. Other system calls are not affected. strace would stop each call of a thread that has not synced yet,
// which slows a broker with separate threads for its disk more than others.
func delaySyncs(delay time.Duration) error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}

	runtime.LockOSThread() // the filter needs no_new_privs on its thread
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("set no_new_privs: %w", err)
	}

	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return fmt.Errorf("install a seccomp filter: %w", errno)
	}

	go func() { // ends with the process, like the filter
		for {
			var call seccompNotification
			if _, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV,
				uintptr(unsafe.Pointer(&call))); errno == 0 {
				go continueAfter(delay, listener, call.id)
			}
		}
	}()
	return nil
}

// continueAfter lets a system call proceed after a delay.
func continueAfter(delay time.Duration, listener uintptr, id uint64) {
	left := unix.NsecToTimespec(delay.Nanoseconds()) // time.Sleep may round up to a millisecond
	for unix.Nanosleep(&left, &left) == unix.EINTR {
	}

	response := seccompResponse{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	// the caller may have ended
	_, _, _ = unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&response)))
}
