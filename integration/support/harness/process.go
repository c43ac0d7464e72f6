package harness

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

const (
	startTimeout = 60 * time.Second
	stopTimeout  = 20 * time.Second
	dumpTimeout  = 3 * time.Second // time for a hung process to dump its stacks
)

// Process is a server process that can be started again after it has ended. Trivium, the other brokers and the S3
// server all run as a Process. On Linux, it does not outlive the program that started it.
type Process struct {
	Argv         []string
	Env          []string      // nil inherits the environment
	WorkDir      string        // empty inherits the working directory
	Logs         string        // if set, the output is also appended to this file
	Ready        func() bool   // polled by Start; nil waits for Trivium's ready line
	StartTimeout time.Duration // 0 is a minute

	*run    // the latest run; nil before Start
	runs    []*run
	checked bool // a crash fails the test; set for Trivium brokers
}

// Listening returns a Process.Ready that waits until all addresses accept connections.
func Listening(addresses ...string) func() bool {
	return func() bool {
		for _, addr := range addresses {
			conn, err := net.DialTimeout("tcp", addr, time.Second)
			if err != nil || conn.Close() != nil {
				return false
			}
		}
		return true
	}
}

// Healthy returns a Process.Ready that waits until a path of an HTTP server answers with success.
func Healthy(address, path string) func() bool {
	return func() bool {
		_, err := API{URL: "http://" + address, Timeout: Timeout}.Try(http.MethodGet, path, nil)
		return err == nil
	}
}

// Start starts the process and waits until it is ready.
func (p *Process) Start() error {
	if err := p.spawn(); err != nil {
		return err
	}
	timeout := cmp.Or(p.StartTimeout, startTimeout)
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	var readyLine <-chan struct{} = p.out.ready
	var poll <-chan time.Time
	if p.Ready != nil {
		ticker := time.NewTicker(20 * time.Millisecond)
		defer ticker.Stop()
		readyLine, poll = nil, ticker.C
	}
	for {
		select {
		case <-readyLine:
			return nil
		case <-poll:
			if p.Ready() {
				return nil
			}
		case <-p.done:
			p.ExpectExit() // the caller gets the error
			return fmt.Errorf("%s ended before it was ready: %w\n%s", p.Argv[0], p.err, p.Output())
		case <-timer.C:
			p.Kill()
			return fmt.Errorf("%s is not ready after %v\n%s", p.Argv[0], timeout, p.Output())
		}
	}
}

func (p *Process) spawn() error {
	out := newOutput()
	var to io.Writer = out
	closeLog := func() {}
	if p.Logs != "" {
		log, err := os.OpenFile(p.Logs, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
		if err != nil {
			return err
		}
		to = io.MultiWriter(out, log)
		closeLog = func() { _ = log.Close() }
	}
	cmd := exec.Command(p.Argv[0], p.Argv[1:]...)
	cmd.Stdout, cmd.Stderr = to, to
	cmd.Env = p.Env
	cmd.Dir = p.WorkDir
	cmd.WaitDelay = stopTimeout // a child may keep the output open
	dieWithParent(cmd)
	if err := cmd.Start(); err != nil {
		closeLog()
		return fmt.Errorf("start %s: %w", p.Argv[0], err)
	}

	r := &run{cmd: cmd, out: out, done: make(chan struct{})}
	p.run = r
	p.runs = append(p.runs, r)
	go func() {
		r.err = cmd.Wait()
		closeLog()
		close(r.done)
	}()
	return nil
}

// KillOnCleanup kills the process when the test ends, and logs its output if the test failed. A broker
// fails the test if it has crashed; see Crashes.
func (p *Process) KillOnCleanup(t testing.TB) {
	t.Cleanup(func() {
		p.saveCoverage()
		p.Kill()
		if p.checked {
			p.failOnCrash(t)
		}
		if t.Failed() && p.run != nil {
			t.Logf("output of %s (end):\n%s", p.Argv[0], p.Output())
		}
	})
}

// saveCoverage stops a running broker if GOCOVERDIR is set. A binary that is built for coverage writes its counters only
// when it exits by itself.
func (p *Process) saveCoverage() {
	if p.checked && p.run != nil && os.Getenv("GOCOVERDIR") != "" {
		_, _ = p.Terminate()
	}
}

// Kill ends the process, if there is one, with SIGKILL and waits for it.
func (p *Process) Kill() {
	if p.run == nil {
		return
	}
	_ = p.signal(syscall.SIGKILL)
	<-p.done
}

// Terminate sends SIGTERM and returns the exit code. If the process hangs, Terminate
// triggers a goroutine dump, kills it and returns an error.
func (p *Process) Terminate() (code int, err error) {
	_ = p.Signal(syscall.SIGTERM)
	timer := time.NewTimer(stopTimeout)
	defer timer.Stop()
	select {
	case <-p.done:
	case <-timer.C:
		err = fmt.Errorf("%s still runs %v after SIGTERM\n%s", p.Argv[0], stopTimeout, p.Output())
		_ = p.Signal(syscall.SIGQUIT)
		select {
		case <-p.done:
		case <-time.After(dumpTimeout):
		}
		p.Kill()
	}
	return p.cmd.ProcessState.ExitCode(), err
}

// Signal sends a signal to the process.
func (p *Process) Signal(sig syscall.Signal) error { return p.signal(sig) }

// Ended returns a channel that is closed when the current process exits.
func (p *Process) Ended() <-chan struct{} {
	if p.run == nil {
		return nil
	}
	return p.done
}

// PID is the process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Output returns the tail of the process's stdout and stderr.
func (p *Process) Output() string {
	if p.run == nil {
		return ""
	}
	return p.out.tail()
}

// Memory returns the current resident memory and its peak since Start or ResetPeak, in
// bytes. ok is false if the OS does not report them.
func (p *Process) Memory() (now, peak int64, ok bool) {
	values := p.procValues("status")
	now, peak = values["VmRSS"]<<10, values["VmHWM"]<<10
	return now, peak, now > 0 && peak > 0
}

// Resident returns the resident memory in bytes. It skips the test on a system without /proc.
func (p *Process) Resident(t testing.TB) int64 {
	t.Helper()
	now, _, ok := p.Memory()
	if !ok {
		t.Skip("there is no /proc")
	}
	return now
}

// AnonymousMemory returns the resident memory that no file backs, in bytes, or 0.
func (p *Process) AnonymousMemory() int64 { return p.procValues("status")["RssAnon"] << 10 }

// CPU returns the user and system time of the process, or 0 if the OS does not report it; see proc(5).
func (p *Process) CPU() (total time.Duration) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID())) // empty without /proc
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) < 13 {
		return 0
	}
	for _, field := range fields[11:13] {
		ticks, _ := strconv.Atoi(string(field))
		total += time.Duration(ticks) * 10 * time.Millisecond
	}
	return total
}

// ResetPeak resets the peak resident memory to the current value.
func (p *Process) ResetPeak() {
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", p.PID()), []byte("5"), 0) // on failure the peak since Start remains
}

// WrittenBytes returns the bytes that the process has passed to the disk, less those that it
// deleted before write-back. It is 0 if the OS does not report them.
func (p *Process) WrittenBytes() int64 {
	values := p.procValues("io")
	return values["write_bytes"] - values["cancelled_write_bytes"]
}

// ReadBytes returns the bytes that the process has read from files and sockets. It is 0 if the OS does not report them.
func (p *Process) ReadBytes() int64 { return p.procValues("io")["rchar"] }

// SentBytes returns the bytes that the process has sent on its open TCP connections. It is 0 without
// the program ss.
func (p *Process) SentBytes() int64 { return p.sentBytes(listSockets()) }

// SentBytes returns Process.SentBytes of each node, all from the same moment.
func (c *Cluster) SentBytes() []int64 {
	sockets := listSockets()
	sent := make([]int64, len(c.Nodes))
	for i, n := range c.Nodes {
		sent[i] = n.sentBytes(sockets)
	}
	return sent
}

// listSockets returns a line for each TCP connection of the machine.
func listSockets() string {
	out, _ := exec.Command("ss", "--tcp", "--info", "--numeric", "--processes", "--oneline").Output()
	return string(out)
}

func (p *Process) sentBytes(sockets string) (sum int64) {
	for line := range strings.Lines(sockets) {
		if _, rest, ok := strings.Cut(line, " bytes_sent:"); ok && strings.Contains(line, fmt.Sprintf("pid=%d,", p.PID())) {
			n, _ := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
			sum += n
		}
	}
	return sum
}

// procValues returns the numbers in a file of /proc/PID whose lines have the form "name: value".
func (p *Process) procValues(file string) map[string]int64 { return procValues(p.PID(), file) }

// PeakMemory returns the most resident memory that a running process has had, in bytes. It is 0 without /proc.
func PeakMemory(pid int) int64 { return procValues(pid, "status")["VmHWM"] << 10 }

func procValues(pid int, file string) map[string]int64 {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file)) // the result is empty without /proc
	values := map[string]int64{}
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) >= 2 {
			values[strings.TrimSuffix(words[0], ":")], _ = strconv.ParseInt(words[1], 10, 64)
		}
	}
	return values
}
