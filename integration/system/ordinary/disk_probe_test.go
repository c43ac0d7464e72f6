package ordinary

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// In a real cluster each node has its own disk. Here they share one, so a stall of that disk stops all
// followers at once, and a leader correctly steps down. A probe tells that case from a fault of the broker. It
// runs in a process of its own, so that it does not wait behind the goroutines of the clients.

const (
	probeFileVariable = "TEST_DISK_PROBE_FILE"
	probeInterval     = 50 * time.Millisecond
	// minStall is the duration from which a node counts a write as slow: 0.4 times cluster.heartbeat.
	minStall = 200 * time.Millisecond
)

func TestMain(m *testing.M) {
	path := os.Getenv(probeFileVariable)
	if path == "" {
		m.Run()
		return
	}

	fmt.Fprintln(os.Stderr, "failed to probe the disk; no further stall is recorded:", probeDisk(path))
	os.Exit(1)
}

// probeDisk syncs a small write at intervals, and prints the begin and end of each stall in Unix nanoseconds.
// It returns only an error.
func probeDisk(path string) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()

	parent := os.Getppid()
	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()

	for os.Getppid() == parent {
		<-ticker.C
		begin := time.Now()
		if _, err := file.WriteAt([]byte{0}, 0); err != nil {
			return err
		}
		if err := file.Sync(); err != nil {
			return err
		}

		if end := time.Now(); end.Sub(begin) >= minStall {
			fmt.Println(begin.UnixNano(), end.UnixNano())
		}
	}
	return os.ErrProcessDone
}

// diskStall is one slow write of the probe.
type diskStall struct{ begin, end time.Time }

// explains reports whether the stall may have made a leader step down at the given time. The leader's
// check can come a moment after the disk has recovered.
func (s diskStall) explains(at time.Time) bool {
	return at.After(s.begin) && at.Before(s.end.Add(minStall))
}

// startDiskProbe probes the disk of the nodes until the returned function is called, or the test ends.
func startDiskProbe(t *testing.T) (stop func() []diskStall) {
	var output strings.Builder
	probe := exec.CommandContext(t.Context(), os.Args[0])
	probe.Env = append(os.Environ(), probeFileVariable+"="+filepath.Join(t.TempDir(), "probe"))
	probe.Stdout = &output
	probe.Stderr = os.Stderr
	harness.Must(t, probe.Start())

	return func() (stalls []diskStall) {
		_ = probe.Process.Kill() // fails only if the probe has ended, which it reports itself
		_ = probe.Wait()

		for line := range strings.Lines(output.String()) {
			var begin, end int64
			_, err := fmt.Sscan(line, &begin, &end)
			harness.Must(t, err)
			stalls = append(stalls, diskStall{time.Unix(0, begin), time.Unix(0, end)})
		}
		return stalls
	}
}
