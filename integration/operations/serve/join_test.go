package serve

import (
	"bufio"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// A node that is waiting to join stops on the first SIGTERM.
func TestSIGTERMStopsJoiningNode(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), harness.Binary(t),
		quiet(t, "--node-id", "2", "--cluster", "127.0.0.1:0", "--join", "127.0.0.1:1")...)
	cmd.Env = os.Environ()
	stderr, err := cmd.StderrPipe()
	harness.Must(t, err)
	harness.Must(t, cmd.Start())
	defer time.AfterFunc(harness.Timeout, func() { _ = cmd.Process.Kill() }).Stop()
	var said []string
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		said = append(said, lines.Text())
		if strings.Contains(lines.Text(), "failed to join the cluster") {
			harness.Must(t, cmd.Process.Signal(syscall.SIGTERM))
		}
	}

	if err := cmd.Wait(); err != nil {
		t.Fatalf("got %v, want exit code 0\n%s", err, strings.Join(said, "\n"))
	}
}

// A joining node serves health checks and metrics, and promptly refuses other requests.
func TestJoiningNodeIsLive(t *testing.T) {
	slow.Skip(t)
	web, err := ports.Reserve()
	harness.Must(t, err)
	cmd := exec.CommandContext(t.Context(), harness.Binary(t),
		quiet(t, "--node-id", "2", "--cluster", "127.0.0.1:0", "--join", "127.0.0.1:1", "--http", web)...)
	cmd.Env = os.Environ()
	stderr, err := cmd.StderrPipe()
	harness.Must(t, err)
	harness.Must(t, cmd.Start())
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		if strings.Contains(lines.Text(), "failed to join the cluster") {
			break
		}
	}

	api := harness.API{URL: "http://" + web, Timeout: harness.Timeout}
	for path, want := range map[string]int{
		// the console is static
		"/health/live":  200,
		"/health/ready": 503,
		"/metrics":      200,
		"/api/cluster":  503,
		"/api/overview": 503,
		"/":             200,
	} {
		status, body := api.Call(t, http.MethodGet, path, nil)
		if status != want || want == 503 && !strings.Contains(body, "waiting to join its cluster") {
			t.Errorf("GET %s: got %d %s, want %d", path, status, body, want)
		}
	}

	harness.Must(t, cmd.Process.Signal(syscall.SIGTERM))
	_, _ = io.Copy(io.Discard, stderr)
	harness.Must(t, cmd.Wait())
}
