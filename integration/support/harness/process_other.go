//go:build !linux

package harness

import (
	"os/exec"
	"testing"
)

// dieWithParent is a no-op on this OS, so only test cleanup stops the child.
func dieWithParent(*exec.Cmd) {}

// CapMemory skips the test.
func (p *Process) CapMemory(t testing.TB, _ int64) {
	t.Skip("needs Linux to cap the memory of a process")
}
