package harness

import (
	"os/exec"
	"syscall"
)

// dieWithParent kills the child when the test process exits, even if no cleanup runs.
func dieWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
