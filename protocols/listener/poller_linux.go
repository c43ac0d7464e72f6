package listener

import (
	"os"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// poller waits for input on many sockets with one epoll set and one goroutine, which exist only
// while it has sockets. inputWait.mu is acquired before mu. The zero value is ready to use.
type poller struct {
	mu    sync.Mutex
	set   *os.File // nil without sockets
	fd    int      // of set
	waits map[int32]*inputWait
}

// add makes the poller call w.end when the socket has input. It returns false if the operating
// system refuses.
func (p *poller) add(w *inputWait) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.set == nil && !p.open() {
		return false
	}

	event := unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLONESHOT, Fd: w.fd}
	err := unix.EpollCtl(p.fd, unix.EPOLL_CTL_MOD, int(w.fd), &event)
	if err == unix.ENOENT {
		err = unix.EpollCtl(p.fd, unix.EPOLL_CTL_ADD, int(w.fd), &event)
	}
	if err != nil {
		p.closeIfEmpty()
		return false
	}
	p.waits[w.fd] = w
	return true
}

// remove undoes add. The socket stays in the set until it is closed, which saves a system call for each
// wait. It causes at most one more event, which run ignores.
func (p *poller) remove(w *inputWait) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.waits, w.fd)
	p.closeIfEmpty()
}

// open creates the set. The descriptor is non-blocking, so that the Go runtime waits for it without a thread.
func (p *poller) open() bool {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return false
	}

	err = unix.SetNonblock(fd, true)
	set := os.NewFile(uintptr(fd), "epoll")
	if err != nil || set.SetReadDeadline(time.Time{}) != nil { // the runtime cannot wait for it
		_ = set.Close()
		return false
	}

	p.set = set
	p.fd = fd
	p.waits = make(map[int32]*inputWait)
	go p.run(set)
	return true
}

func (p *poller) closeIfEmpty() {
	if len(p.waits) == 0 {
		_ = p.set.Close() // ends run
		p.set = nil
		p.waits = nil
	}
}

// run ends the waits of sockets with input until set is closed.
func (p *poller) run(set *os.File) {
	raw, err := set.SyscallConn()
	if err != nil {
		return
	}

	var events [128]unix.EpollEvent
	var n int
	poll := func(fd uintptr) bool {
		n, err = pollEvents(fd, events[:])
		return n > 0 || err == unix.EINTR
	}

	// The waits end outside Read, because closing the set waits for Read to return.
	for raw.Read(poll) == nil {
		for _, e := range events[:max(n, 0)] {
			p.mu.Lock()
			w := p.waits[e.Fd]
			p.mu.Unlock()
			if w != nil {
				w.end()
			}
		}
	}
}

// pollEvents calls epoll_wait(2) with a timeout of zero, as a raw system call; see rawSocket.
func pollEvents(set uintptr, events []unix.EpollEvent) (int, error) {
	n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, set, uintptr(unsafe.Pointer(&events[0])), uintptr(len(events)), 0, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
