// Package ports allocates the loopback ports of servers that tests start. Tests in any package may import it.
package ports

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// Node ports are below the ephemeral range, so that outgoing connections cannot take
// them during a restart.
const (
	firstPort = 10000
	lastPort  = 32000
)

// reserved holds a file lock for each allocated port until Release, or until the process exits. This stops
// concurrent test processes from taking a port that is temporarily unbound.
var reserved struct {
	sync.Mutex
	locks map[string]*os.File // by port
}

// Address is Reserve for a test, which it ends on an error.
func Address(t testing.TB) string {
	t.Helper()
	address, err := Reserve()
	if err != nil {
		t.Fatal(err)
	}
	return address
}

// Reserve returns a loopback address, as host:port, that no other test gets while this process runs.
// It is safe for concurrent use.
func Reserve() (string, error) {
	port, err := reserveRange(1)
	if err != nil {
		return "", err
	}
	return fmt.Sprint("127.0.0.1:", port), nil
}

// Release frees addresses from Reserve, and ignores others. A test that starts thousands of servers needs it, because
// each reserved port takes a file descriptor. No client may connect to the addresses afterwards. It is safe for concurrent use.
func Release(addresses ...string) {
	reserved.Lock()
	defer reserved.Unlock()

	for _, address := range addresses {
		port := strings.TrimPrefix(address, "127.0.0.1:")
		if lock := reserved.locks[port]; lock != nil {
			_ = lock.Close()
			delete(reserved.locks, port)
		}
	}
}

// Prefix reserves ten loopback ports that differ only in their last digit, and returns their other digits.
func Prefix(t testing.TB) string {
	t.Helper()
	first, err := reserveRange(10)
	if err != nil {
		t.Fatal(err)
	}
	return strconv.Itoa(first / 10)
}

// reserveRange reserves count consecutive ports, and returns the first, which is a multiple of count.
func reserveRange(count int) (int, error) {
	reserved.Lock()
	defer reserved.Unlock()

	dir := filepath.Join(os.TempDir(), fmt.Sprint("trivium-test-ports-", os.Getuid()))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return 0, fmt.Errorf("reserve a port: %w", err)
	}

	for range 1000 {
		first := (firstPort + rand.IntN(lastPort-firstPort)) / count * count
		locks, err := lockRange(dir, first, count)
		if err != nil {
			return 0, fmt.Errorf("reserve a port: %w", err)
		}
		if locks == nil {
			continue
		}

		if reserved.locks == nil {
			reserved.locks = map[string]*os.File{}
		}
		for i, lock := range locks {
			reserved.locks[strconv.Itoa(first+i)] = lock
		}
		return first, nil
	}
	return 0, fmt.Errorf("no free port from %d to %d", firstPort, lastPort)
}

// lockRange locks the files of count ports in dir. It returns no locks if one of the ports is taken.
func lockRange(dir string, first, count int) (locks []*os.File, err error) {
	for i := range count {
		port := strconv.Itoa(first + i)
		var lock *os.File
		lock, err = os.OpenFile(filepath.Join(dir, port), os.O_CREATE|os.O_RDWR, 0o600)
		if err == nil {
			locks = append(locks, lock)
		}

		isFree := err == nil && syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil && unused(port)
		if !isFree {
			for _, lock := range locks {
				_ = lock.Close()
			}
			return nil, err
		}
	}
	return locks, nil
}

// unused reports whether the port can be bound.
func unused(port string) bool {
	// A child process that started now would keep the port bound until its exec. On macOS, net.Listen takes this lock
	// itself, so taking it here could deadlock.
	if runtime.GOOS == "linux" {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}

	l, err := net.Listen("tcp", "127.0.0.1:"+port)
	if err != nil {
		return false
	}
	return l.Close() == nil
}
