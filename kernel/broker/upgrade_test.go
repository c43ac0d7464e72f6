package broker

import (
	"errors"
	"testing"

	"github.com/trivium-mq/trivium/storage/vfs"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestRefusesOlderDirectory(t *testing.T) {
	dir := t.TempDir()
	must(t, writeNodeFile(vfs.OS(), dir, nodeFile{Format: FormatVersion - 1, Node: "1", Used: true}))
	if _, _, err := claimDir(vfs.OS(), dir, "", false); !errors.Is(err, ErrFormat) {
		t.Errorf("opening a directory of the previous format: got %v, want %v", err, ErrFormat)
	}
}
