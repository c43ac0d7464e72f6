package vfstest

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/trivium-mq/trivium/storage/vfs"
)

// A hard link survives the removal of the original name. MemFS does not support links.
func TestLink(t *testing.T) {
	dir := t.TempDir()
	from, to := filepath.Join(dir, "from"), filepath.Join(dir, "to")
	if err := os.WriteFile(from, []byte("content"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := vfs.Link(vfs.OS(), from, to); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(from); err != nil {
		t.Fatal(err)
	}

	if b, err := os.ReadFile(to); err != nil || string(b) != "content" {
		t.Errorf("linked file = %q, %v; want the original content", b, err)
	}
	if err := vfs.Link(vfs.OS(), from, to); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Link of a missing file = %v, want ErrNotExist", err)
	}
	if err := vfs.Link(NewMem(), "a", "b"); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("Link on MemFS = %v, want ErrUnsupported", err)
	}
}
