package harness

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Python is Debian's interpreter, which sees Debian's modules.
const Python = "/usr/bin/python3"

// Missing skips the test because a client is not installed. In CI it fails the test
// instead.
func Missing(t testing.TB, client string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatalf("client %s is not installed, and CI may not skip it", client)
	}
	t.Skipf("client %s is not installed (make clients)", client)
}

// Client runs an external program in integration/support/clients and returns its standard
// output. It fails the test if the program fails.
func Client(t testing.TB, timeout time.Duration, argv ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	cmd := ClientCommand(ctx, t, argv...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s: %v\n%s%s", strings.Join(argv, " "), err, &stdout, &stderr)
	}
	return stdout.String()
}

// NeedProgram fails or skips unless the programs are installed.
func NeedProgram(t testing.TB, programs ...string) {
	t.Helper()
	skipExternalIfShort(t)
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			Missing(t, p)
		}
		if p == "chromium" {
			t.Cleanup(lockInterfaces(t, syscall.LOCK_SH))
		}
	}
}

// NeedNode fails or skips unless the npm package is installed.
func NeedNode(t testing.TB, pkg string) {
	t.Helper()
	NeedProgram(t, "node")
	if _, err := os.Stat(filepath.Join(clientsDir(t), "node_modules", pkg)); err != nil {
		Missing(t, "npm "+pkg)
	}
}

// NeedPython fails or skips unless the Debian Python module is installed.
func NeedPython(t testing.TB, module string) {
	t.Helper()
	skipExternalIfShort(t)
	if err := exec.Command(Python, "-c", "import "+module).Run(); err != nil {
		Missing(t, "python3 "+module)
	}
}

// skipExternalIfShort keeps `make test` independent of installed programs.
func skipExternalIfShort(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("needs a Python, Node.js or C program; make test-full runs it")
	}
}

func clientsDir(t testing.TB) string {
	t.Helper()
	root, err := moduleRoot()
	Must(t, err)
	return filepath.Join(root, "integration", "support", "clients")
}

// ClientCommand returns the command that Client runs, for a caller that controls the process.
func ClientCommand(ctx context.Context, t testing.TB, argv ...string) *exec.Cmd {
	t.Helper()
	NeedProgram(t, argv[0])
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir = clientsDir(t)
	dieWithParent(cmd)
	return cmd
}
