package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// PreviousVersion is the version reported by the binary that Previous builds.
const PreviousVersion = "previous"

// Previous builds the newest release tagged before the current commit. It skips
// the test if git is missing or there is no such tag.
func Previous(t testing.TB) (binary, commit string) {
	t.Helper()
	root, err := moduleRoot()
	Must(t, err)
	git := func(args ...string) *exec.Cmd {
		cmd := exec.Command("git", args...)
		cmd.Dir = root
		return cmd
	}
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("there is no git: an earlier version cannot be built")
	}
	tag, err := git("describe", "--tags", "--match=v*", "--abbrev=0", "HEAD~1").Output()
	if err != nil {
		t.Skip("no earlier release is tagged")
	}
	commit = strings.TrimSpace(string(tag))
	dir := t.TempDir()
	if err := unpack(git("archive", commit), dir); err != nil {
		t.Fatalf("unpack commit %s: %v", commit, err)
	}
	binary = filepath.Join(dir, "trivium.previous")
	// Use the Makefile's flags to share its build cache.
	build := exec.Command("go", "build", "-trimpath", "-ldflags", "-s -w -X github.com/trivium-mq/trivium/cmd/trivium/server.Version="+PreviousVersion, "-o", binary, "./cmd/trivium")
	build.Dir, build.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build commit %s: %v\n%s", commit, err, out)
	}
	return binary, commit
}

// unpack extracts the tar output of archive into dir.
func unpack(archive *exec.Cmd, dir string) error {
	tar := exec.Command("tar", "-x", "-C", dir)
	var stderr strings.Builder
	archive.Stderr, tar.Stderr = &stderr, &stderr
	pipe, err := archive.StdoutPipe()
	if err != nil {
		return err
	}
	tar.Stdin = pipe
	if err := archive.Start(); err != nil {
		return err
	}
	err = tar.Run()
	if err := errors.Join(err, archive.Wait()); err != nil {
		return fmt.Errorf("%w: %s", err, stderr.String())
	}
	return nil
}
