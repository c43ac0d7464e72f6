package harness

import (
	"os/exec"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// dieWithParent kills the child when the test process exits, even if no cleanup runs.
func dieWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}

// CapMemory makes the running process fail when its anonymous memory would exceed about limit bytes. The cap is on
// address space, so it is raised by what the process has mapped and not touched so far.
func (p *Process) CapMemory(t testing.TB, limit int64) {
	t.Helper()
	status := p.procValues("status")
	most := uint64(limit + (status["VmData"]-status["RssAnon"])<<10)
	Must(t, unix.Prlimit(p.PID(), unix.RLIMIT_DATA, &unix.Rlimit{Cur: most, Max: most}, nil))
}
