//go:build !linux

package harness

import "os/exec"

// dieWithParent is a no-op on this OS, so only test cleanup stops the child.
func dieWithParent(*exec.Cmd) {}
