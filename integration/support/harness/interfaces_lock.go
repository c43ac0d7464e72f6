package harness

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// lockInterfaces takes a lock that all test processes share, in the mode LOCK_SH or LOCK_EX. Chromium aborts its
// requests when a network interface is added or removed. Browser tests therefore hold the lock shared, and code that
// adds or removes an interface holds it exclusively.
func lockInterfaces(t testing.TB, mode int) (unlock func()) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(os.TempDir(), "trivium-test-interfaces.lock"), os.O_RDONLY|os.O_CREATE, 0o644)
	Must(t, err)
	err = syscall.Flock(int(f.Fd()), mode)
	for errors.Is(err, syscall.EINTR) {
		err = syscall.Flock(int(f.Fd()), mode)
	}
	Must(t, err)
	return func() { _ = f.Close() }
}
