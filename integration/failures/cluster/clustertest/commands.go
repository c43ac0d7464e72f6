package clustertest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// Command runs one of our own commands against a node, as its administrator.
func Command(t *testing.T, n *harness.Node, line string) (out string, code int) {
	t.Helper()
	args := append(strings.Fields(line), "--url", "http://"+n.HTTP,
		"--user", harness.ClusterUser, "--password", harness.ClusterPassword)
	cmd := exec.Command(harness.Binary(t), args...)
	cmd.Env = os.Environ()
	said, err := cmd.CombinedOutput()

	if _, ended := errors.AsType[*exec.ExitError](err); err != nil && !ended {
		t.Fatal(err)
	}
	return string(said), cmd.ProcessState.ExitCode()
}

// Drained reports whether a node is to lead nothing, and leads nothing.
func Drained(s harness.Status, n *harness.Node) bool {
	for _, m := range s.Nodes {
		if m.Name != fmt.Sprint(n.ID) {
			continue
		}
		for _, r := range m.Replicas {
			if r.Leads {
				return false
			}
		}
		return m.Draining
	}
	return false
}

func Listed[T any](t *testing.T, n *harness.Node, path string) (out T) {
	t.Helper()
	harness.Must(t, n.Get(path, &out))
	return out
}
