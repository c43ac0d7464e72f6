package harness

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// Environment variables read only by FaultyBinary. FaultsVariable is the path of the
// fault injection socket. LoseVariable makes a kill discard unsynced writes.
const (
	FaultsVariable = "FAULTY_TRIVIUM"
	LoseVariable   = "FAULTY_TRIVIUM_LOSE"
)

// Rule describes a file system fault for InjectFault.
type Rule struct {
	Op    string        `json:"op"` // sync, write, preallocate, ...
	Name  string        `json:"name,omitempty"`
	After int           `json:"after,omitempty"`
	Times int           `json:"times,omitempty"`
	Error string        `json:"error,omitempty"` // EIO, ENOSPC or empty
	Delay time.Duration `json:"delay,omitempty"`
}

// FaultyBinary returns a binary that supports file system and clock fault injection.
// It is TEST_FAULTY_BIN, or else each test process builds it once.
func FaultyBinary(t testing.TB) string {
	t.Helper()
	Must(t, recordInputs())
	path, err := faultyBinary()
	Must(t, err)
	return path
}

var faultyBinary = sync.OnceValues(func() (string, error) {
	if p := os.Getenv("TEST_FAULTY_BIN"); p != "" {
		return p, nil
	}
	dir, err := os.MkdirTemp("", "trivium-faults-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)

	// An overlay cannot replace files in the module cache, where a downloaded toolchain is. A link gives it another path.
	installed, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", fmt.Errorf("go env: %w", err)
	}
	goroot := filepath.Join(dir, "go")
	if err := os.Symlink(strings.TrimSpace(string(installed)), goroot); err != nil {
		return "", err
	}
	overlay, err := steppedTime(goroot, dir)
	if err != nil {
		return "", err
	}

	build := exec.Command(filepath.Join(goroot, "bin", "go"), "build", "-trimpath", "-tags", "faults,steps", "-overlay", overlay)
	build.Env = append(os.Environ(), "GOROOT="+goroot, "GOTOOLCHAIN=local")
	return buildBroker("trivium.faults", build)
})

// diskFaultsBinary is like FaultyBinary without clock faults. Those change the time package, so that the standard library
// and every dependency must be compiled again.
func diskFaultsBinary(t testing.TB) string {
	t.Helper()
	Must(t, recordInputs())
	path, err := buildWithDiskFaults()
	Must(t, err)
	return path
}

var buildWithDiskFaults = sync.OnceValues(func() (string, error) {
	if p := os.Getenv("TEST_FAULTY_BIN"); p != "" {
		return p, nil
	}
	return buildBroker("trivium.diskfaults", exec.Command("go", "build", "-tags", "faults"))
})

// steppedTime returns a go build overlay in which time.Now is offset by the last value
// passed to TriviumStep. As in a real clock step, the monotonic clock is unaffected.
func steppedTime(goroot, dir string) (overlay string, err error) {
	original := filepath.Join(goroot, "src", "time", "time.go")
	source, err := os.ReadFile(original)
	if err != nil {
		return "", err
	}
	const reading = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"
	changed := strings.Replace(string(source), reading, reading+"\tsec += triviumStep.Load()\n", 1)
	if changed == string(source) {
		return "", errors.New("cannot inject clock steps: unexpected source of time.Now in this Go version")
	}
	added := "package time\n\nimport \"sync/atomic\"\n\nvar triviumStep atomic.Int64\n\n" +
		"// TriviumStep sets the clock of the process ahead, in whole seconds.\n" +
		"func TriviumStep(d Duration) { triviumStep.Store(int64(d / Second)) }\n"
	changedAt, addedAt := filepath.Join(dir, "time.go"), filepath.Join(dir, "step.go")
	if err := errors.Join(os.WriteFile(changedAt, []byte(changed), 0o644),
		os.WriteFile(addedAt, []byte(added), 0o644)); err != nil {
		return "", err
	}
	b, err := json.Marshal(map[string]map[string]string{"Replace": {
		original: changedAt,
		filepath.Join(filepath.Dir(original), "trivium_step.go"): addedAt,
	}})
	if err != nil {
		return "", err
	}
	overlay = filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, b, 0o644)
}

// faults returns the path of the node's fault injection socket.
func (n *Node) faults() string { return filepath.Join(n.cluster.sockets, fmt.Sprintf("%d.sock", n.ID)) }

// InjectFault adds a file system fault.
func (n *Node) InjectFault(r Rule) error { return n.sendFaultCommand(r) }

// FillDisk makes the node's volume report no free space and fail allocations with
// ENOSPC.
func (n *Node) FillDisk() error {
	if err := n.sendFaultCommand(map[string]any{"full": true}); err != nil {
		return err
	}
	for _, op := range []string{"create", "preallocate"} {
		if err := n.InjectFault(Rule{Op: op, Error: "ENOSPC"}); err != nil {
			return err
		}
	}
	return nil
}

// ClearFaults removes all file system faults.
func (n *Node) ClearFaults() error { return n.sendFaultCommand(map[string]any{"clear": true}) }

// StepClock sets the offset of the node's wall clock, which may be negative. It needs ClusterConfig.ClockSteps.
func (n *Node) StepClock(ahead time.Duration) error {
	return n.sendFaultCommand(map[string]any{"clock": true, "step": ahead})
}

// ResetConnections resets the TCP connections that other nodes have opened to this one, and returns their number.
// That is 0 without the privilege or the kernel's support.
func (n *Node) ResetConnections() (int, error) {
	_, port, _ := net.SplitHostPort(n.Peers)
	argv := []string{"ss", "--kill", "--no-header", "--tcp", "state", "established", "sport", "=", ":" + port}
	if n.cluster.Net != nil {
		argv = n.cluster.Net.Command(n.ID, argv...)
	}
	out, err := exec.Command(argv[0], argv[1:]...).Output()
	return strings.Count(string(out), "\n"), err
}

func (n *Node) sendFaultCommand(o any) error {
	c, err := net.DialTimeout("unix", n.faults(), Timeout)
	if err != nil {
		return fmt.Errorf("connect to fault injection socket of node %d: %w", n.ID, err)
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(Timeout)); err != nil {
		return err
	}
	if err := json.NewEncoder(c).Encode(o); err != nil {
		return fmt.Errorf("node %d: %w", n.ID, err)
	}
	answer, err := bufio.NewReader(c).ReadString('\n')
	answer = strings.TrimSpace(answer)
	if err != nil || answer != "ok" {
		return fmt.Errorf("inject fault on node %d: response %q: %w", n.ID, answer, err)
	}
	return nil
}
