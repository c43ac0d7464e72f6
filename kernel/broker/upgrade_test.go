package broker

import (
	"errors"
	"testing"

	"github.com/trivium-mq/trivium/kernel/datadir"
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
	must(t, datadir.WriteIdentity(vfs.OS(), dir, datadir.Identity{Format: datadir.FormatVersion - 1, Node: "1", Used: true}))
	if _, _, err := datadir.Open(vfs.OS(), dir, "", false); !errors.Is(err, datadir.ErrFormat) {
		t.Errorf("opening a directory of the previous format: got %v, want %v", err, datadir.ErrFormat)
	}
}
