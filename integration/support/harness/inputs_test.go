package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
)

func TestInputsIncludeTheBrokersSources(t *testing.T) {
	root, err := moduleRoot()
	Must(t, err)
	paths, err := inputs()
	Must(t, err)

	for _, source := range []string{"go.mod", "cmd/trivium/main.go", "storage/record/filter.go"} {
		if !slices.Contains(paths, filepath.Join(root, source)) {
			t.Errorf("the %d inputs lack %s", len(paths), source)
		}
	}
}

func TestChangedBrokerInvalidatesCachedResults(t *testing.T) {
	slow.Skip(t)
	root, err := moduleRoot()
	Must(t, err)

	// The input that changes is a script in bin, because the go command ignores files outside the module.
	Must(t, os.MkdirAll(filepath.Join(root, "bin"), 0o755))
	dir, err := os.MkdirTemp(filepath.Join(root, "bin"), "inputs-")
	Must(t, err)
	defer os.RemoveAll(dir)
	script := filepath.Join(dir, "broker")
	Must(t, os.WriteFile(script, []byte("#!/bin/sh\nexec \"$BROKER\" \"$@\"\n"), 0o755))

	cachedResults := func() int {
		cmd := exec.Command("go", "test", "./testdata/own", "./testdata/shared")
		cmd.Env = append(os.Environ(), "TRIVIUM_BIN="+script, "BROKER="+Binary(t))
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("go test: %v\n%s", err, out)
		}
		return strings.Count(string(out), "(cached)")
	}
	cachedResults()
	if cachedResults() != 2 {
		t.Skip("go test does not cache results here, or a source has just changed")
	}

	Must(t, os.Chtimes(script, time.Time{}, time.Now().Add(-time.Hour)))

	if got := cachedResults(); got != 0 {
		t.Errorf("cached results after a change of the broker: got %d, want 0", got)
	}
}
