package harness

import (
	"errors"
	"fmt"
	"os/exec"
	"sync/atomic"
	"syscall"
	"testing"
)

// run is one execution of a Process.
type run struct {
	cmd  *exec.Cmd
	out  *output
	done chan struct{} // closed when the process has ended
	err  error         // result of Wait, valid after done is closed

	killed     atomic.Bool // the test has sent SIGKILL
	terminated atomic.Bool // the test has sent SIGTERM or SIGINT
	expected   atomic.Bool // the test expects the process to exit by itself
}

// signal sends a signal. For SIGKILL, SIGTERM and SIGINT it records that the test has caused the exit, so that the exit
// does not count as a crash.
func (r *run) signal(sig syscall.Signal) error {
	select {
	case <-r.done: // an earlier exit was not caused by this signal, and may be a crash
		return errEnded
	default:
	}

	switch sig {
	case syscall.SIGKILL:
		r.killed.Store(true)
	case syscall.SIGTERM, syscall.SIGINT:
		r.terminated.Store(true)
	}
	return r.cmd.Process.Signal(sig)
}

var errEnded = errors.New("the process has ended")

// crash returns an error if the run has reported a crash, or has ended in a way that the test did not
// announce.
func (r *run) crash() error {
	if report := r.out.crashReport(); report != "" {
		return fmt.Errorf("crashed:\n%s", report)
	}
	select {
	case <-r.done:
	default:
		return nil
	}

	status, _ := r.cmd.ProcessState.Sys().(syscall.WaitStatus)
	switch {
	case r.expected.Load():
		return nil
	case r.killed.Load() && status.Signal() == syscall.SIGKILL:
		return nil
	case r.terminated.Load() && r.cmd.ProcessState.Success():
		return nil
	}
	return fmt.Errorf("ended with %v, which the test did not announce with ExpectExit:\n%s", r.cmd.ProcessState, r.out.tail())
}

// ExpectExit announces that the latest run ends by itself or with an error, as a removed node does.
// It may be called before or after the exit. A panic, a fatal error or a data race still fails the test.
func (p *Process) ExpectExit() {
	if p.run != nil {
		p.expected.Store(true)
	}
}

// Crashes returns an error for each run of a broker that has reported a panic, a fatal error or a data race, or has
// exited unexpectedly. An exit is expected if ExpectExit was called, if it is by the SIGKILL that Kill sent, if it has
// status 0 after a SIGTERM, or if Start has already returned it as an error.
func (p *Process) Crashes() error {
	var errs []error
	for i, r := range p.runs {
		if err := r.crash(); err != nil {
			errs = append(errs, fmt.Errorf("run %d of %s %w", i+1, p.Argv[0], err))
		}
	}
	return errors.Join(errs...)
}

// failOnCrash fails the test if Crashes returns an error.
func (p *Process) failOnCrash(t testing.TB) {
	if err := p.Crashes(); err != nil {
		t.Error(err)
	}
}
