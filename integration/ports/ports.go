// Package ports allocates the loopback ports of servers that tests start. Tests in any package may import it.
package ports

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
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

// reserved holds a file lock for each allocated port until the process exits. This stops
// concurrent test processes from taking a port that is temporarily unbound.
var reserved struct {
	sync.Mutex
	locks []*os.File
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
	reserved.Lock()
	defer reserved.Unlock()
	dir := filepath.Join(os.TempDir(), fmt.Sprint("trivium-test-ports-", os.Getuid()))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", fmt.Errorf("reserve a port: %w", err)
	}
	for range 1000 {
		port := strconv.Itoa(firstPort + rand.IntN(lastPort-firstPort))
		lock, err := os.OpenFile(filepath.Join(dir, port), os.O_CREATE|os.O_RDWR, 0o600)
		if err != nil {
			return "", fmt.Errorf("reserve a port: %w", err)
		}
		if syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil || !unused(port) {
			_ = lock.Close()
			continue
		}
		reserved.locks = append(reserved.locks, lock)
		return "127.0.0.1:" + port, nil
	}
	return "", fmt.Errorf("no free port from %d to %d", firstPort, lastPort)
}

// unused reports whether the port can be bound.
func unused(port string) bool {
	l, err := net.Listen("tcp", "127.0.0.1:"+port)
	if err != nil {
		return false
	}
	return l.Close() == nil
}
