package harness

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

// Binary returns the broker's binary: TRIVIUM_BIN, or bin/trivium.test, built
// once by each test process.
func Binary(t testing.TB) string {
	t.Helper()
	Must(t, recordInputs())
	path, err := binary()
	Must(t, err)
	return path
}

var binary = sync.OnceValues(func() (string, error) {
	if p := os.Getenv("TRIVIUM_BIN"); p != "" {
		return p, nil
	}
	return buildBroker("trivium.test", exec.Command("go", "build"))
})

// buildBroker completes and runs a go build command, and returns the path of the named file in bin.
func buildBroker(name string, build *exec.Cmd) (string, error) {
	root, err := moduleRoot()
	if err != nil {
		return "", err
	}

	// Other test processes may be building or running this file, so replace it atomically.
	path := filepath.Join(root, "bin", name)
	fresh := fmt.Sprintf("%s.%d", path, os.Getpid())
	defer os.Remove(fresh)
	_ = os.Link(path, fresh) // go build does not link again if its output is up to date

	build.Args = append(build.Args, "-buildvcs=false", "-ldflags=-w", "-o", fresh, "./cmd/trivium")
	build.Dir = root
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w\n%s", name, err, out)
	}
	return path, os.Rename(fresh, path)
}

// moduleRoot returns the nearest enclosing directory that contains go.mod.
func moduleRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir, nil
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			return "", errors.New("no go.mod above the test's folder")
		}
		dir = parent
	}
}

// Command runs a trivium subcommand and returns its combined output and exit code.
func Command(t testing.TB, timeout time.Duration, args ...string) (string, int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	var out bytes.Buffer
	cmd := exec.CommandContext(ctx, Binary(t), args...)
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		if _, ok := errors.AsType[*exec.ExitError](err); !ok {
			t.Fatalf("%v: %v", args, err)
		}
	}
	return progressLine.ReplaceAllString(out.String(), ""), cmd.ProcessState.ExitCode()
}

// progressLine matches a line such as "importing: 12% (1 of 8 objects)". Command leaves such lines out, because it depends
// on the speed of the machine whether a subcommand prints any.
var progressLine = regexp.MustCompile(`(?m)^[a-z][^:\n]*: \d+% \(.*\)\n`)

// ExpectOutput runs a trivium subcommand, checks its exit code and that its output
// contains every string in want, and returns the output.
func ExpectOutput(t testing.TB, code int, args []string, want ...string) string {
	t.Helper()
	out, got := Command(t, 6*Timeout, args...)
	if got != code {
		t.Fatalf("%v: exit code %d, want %d\n%s", args, got, code, out)
	}
	for _, w := range want {
		if !strings.Contains(out, w) {
			t.Errorf("%v: output does not contain %q:\n%s", args, w, out)
		}
	}
	return out
}
