package backup

import (
	"errors"
	"path"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

func sampleManifest() *backupManifest {
	return &backupManifest{
		Format:         manifestFormat,
		ClusterVersion: version.Latest,
		Version:        "1",
		Cluster:        "c",
		Node:           "1",
		Begun: time.Unix(1,
			0).UTC(),
		Groups: []backupGroup{{0, 3, 3, 1}, {1, 4, 9, 2}},
		Files:  []backupFile{{Name: path.Join(datadir.WALDir, "a"), Size: 1}},
	}
}

func writeManifest(fsys vfs.FS, dir string, m *backupManifest) error {
	data, err := m.encode()
	if err != nil {
		return err
	}
	return vfs.ReplaceFile(fsys, path.Join(dir, manifestName), data)
}

// TestCorruptManifest: a manifest with any byte changed, cut anywhere, or longer than it was
// is none.
func TestCorruptManifest(t *testing.T) {
	fsys := vfstest.NewMem()
	if err := fsys.MkdirAll("b"); err != nil {
		t.Fatal(err)
	}
	if _, err := readManifest(fsys, "b"); !errors.Is(err, ErrBackup) {
		t.Errorf("without any: %v", err)
	}

	if err := writeManifest(fsys, "b", sampleManifest()); err != nil {
		t.Fatal(err)
	}
	if m, err := readManifest(fsys, "b"); err != nil || m.Groups[1].Last != 9 || len(m.Files) != 1 {
		t.Fatalf("%+v, %v", m, err)
	}

	f, err := fsys.OpenFile(path.Join("b", manifestName))
	if err != nil {
		t.Fatal(err)
	}
	size, err := f.Size()
	if err != nil {
		t.Fatal(err)
	}
	whole := make([]byte, size)
	_, err = f.ReadAt(whole, 0)
	if err != nil {
		t.Fatal(err)
	}
	refused := func(what string, at int64) {
		if _, err := readManifest(fsys, "b"); !errors.Is(err, ErrBackup) {
			t.Errorf("%s at %d: %v", what, at, err)
		}
	}

	for at := range size {
		_, err := f.WriteAt([]byte{whole[at] ^ 1}, at)
		if err != nil {
			t.Fatal(err)
		}
		refused("changed", at)
		_, err = f.WriteAt(whole[at:at+1], at)
		if err != nil {
			t.Fatal(err)
		}
	}

	_, err = f.WriteAt([]byte("\n"), size)
	if err != nil {
		t.Fatal(err)
	}
	refused("longer", size)
	for at := size - 1; at >= 0; at-- {
		if err := f.Truncate(at); err != nil {
			t.Fatal(err)
		}
		refused("cut", at)
	}
}

// TestManifestNames: a manifest that names files elsewhere, or is of other formats, is
// refused although its checksum is right.
func TestManifestNames(t *testing.T) {
	for what, change := range map[string]func(*backupManifest){
		"another format":      func(m *backupManifest) { m.Format++ },
		"an earlier format":   func(m *backupManifest) { m.Format-- },
		"a later version":     func(m *backupManifest) { m.ClusterVersion++ },
		"a group is missing":  func(m *backupManifest) { m.Groups = m.Groups[:1] },
		"above":               func(m *backupManifest) { m.Files[0].Name = "../wal/a" },
		"above in a folder":   func(m *backupManifest) { m.Files[0].Name = "wal/../../a" },
		"absolute":            func(m *backupManifest) { m.Files[0].Name = "/wal/a" },
		"another folder":      func(m *backupManifest) { m.Files[0].Name = "kv/a" },
		"no folder":           func(m *backupManifest) { m.Files[0].Name = datadir.NodeFileName },
		"an object elsewhere": func(m *backupManifest) { m.Files[0].Object = "segments/../../other/segments/a" },
		"a negative size":     func(m *backupManifest) { m.Files[0].Size = -1 },
	} {
		fsys := vfstest.NewMem()
		if err := fsys.MkdirAll("b"); err != nil {
			t.Fatal(err)
		}
		m := sampleManifest()
		change(m)
		if err := writeManifest(fsys, "b", m); err != nil {
			t.Fatal(err)
		}

		if _, err := readManifest(fsys, "b"); !errors.Is(err, ErrBackup) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// TestRestoreLeavesNothing: a restore that finds no room, at any step, leaves an empty
// directory, and one that is not empty as it is.
func TestRestoreLeavesNothing(t *testing.T) {
	fsys := vfstest.NewMem()
	if err := fsys.MkdirAll("b/wal"); err != nil {
		t.Fatal(err)
	}
	f, err := fsys.Create("b/wal/a")
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt([]byte("x"), 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := writeManifest(fsys, "b", sampleManifest()); err != nil {
		t.Fatal(err)
	}

	if _, _, err := Restore(t.Context(), FromPath(fsys, "b"),
		Target{FS: fsys, Dir: "d", NodeID: "1"}); !errors.Is(err, ErrBackup) {
		// another checksum
		t.Errorf("%v", err)
	}
	if names, err := fsys.List("d"); err != nil || len(names) > 0 {
		t.Errorf("%v is left, %v", names, err)
	}

	fsys.SetFree(0)
	if _, _, err := Restore(t.Context(), FromPath(fsys, "b"),
		Target{FS: fsys, Dir: "d", NodeID: "1"}); !errors.Is(err, vfs.ErrNoSpace) {
		t.Errorf("%v", err)
	}
	if names, err := fsys.List("d"); err != nil || len(names) > 0 {
		t.Errorf("%v is left, %v", names, err)
	}

	fsys.SetFree(-1)
	if _, _, err := Restore(t.Context(), FromPath(fsys, "b"),
		Target{FS: fsys, Dir: "b", NodeID: "1"}); !errors.Is(err, ErrNotEmpty) {
		t.Errorf("%v", err)
	}
	if names, err := fsys.List("b"); err != nil || len(names) != 2 {
		t.Errorf("%v is left of the backup, %v", names, err)
	}
}
