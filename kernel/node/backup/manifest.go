package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// The manifest of a backup: docs/internals/formats/backup.md. It is written last.
const (
	manifestName   = "backup.json"
	manifestFormat = 1
	maxManifest    = 64 << 20
	maxBackupFiles = 1 << 20
)

// ErrBackup means that a directory does not hold a valid backup.
var ErrBackup = errors.New("not a valid backup")

// backupManifest describes the source and contents of a backup.
type backupManifest struct {
	Format  int           `json:"format"`
	Data    int           `json:"data_format"` // FormatVersion
	Version string        `json:"version"`     // program version
	Cluster string        `json:"cluster"`
	Node    string        `json:"node"`
	Begun   time.Time     `json:"begun"`
	Ended   time.Time     `json:"ended"`
	Groups  []backupGroup `json:"groups"` // the catalog and the data groups
	Corrupt []string      `json:"corrupt,omitempty"`
	Files   []backupFile  `json:"files"`
}

// backupGroup is a Raft group in a backup.
type backupGroup struct {
	Group      uint32 `json:"data_group"`
	Checkpoint uint64 `json:"checkpoint"` // index
	Last       uint64 `json:"last"`       // last index in the WAL
	Term       uint64 `json:"term"`       // the node's term
}

// backupFile is a file of a backup.
type backupFile struct {
	Name string `json:"name"` // in the backup, slash-separated
	Size int64  `json:"size"`
	Sum  string `json:"sha256"`
}

// writeManifest writes the manifest, which marks the backup complete.
func writeManifest(fsys vfs.FS, dir string, m *backupManifest) error {
	line, err := json.Marshal(m)
	if err != nil {
		return err
	}
	sum := sha256.Sum256(line)
	data := append(append(line, '\n'), hex.EncodeToString(sum[:])+"\n"...)
	return vfs.ReplaceFile(fsys, path.Join(dir, manifestName), data)
}

// readManifest reads a backup's manifest. Errors other than I/O errors match ErrBackup.
func readManifest(fsys vfs.FS, dir string) (*backupManifest, error) {
	f, err := fsys.Open(path.Join(dir, manifestName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w: %s is missing; the backup may have been interrupted", dir, ErrBackup, manifestName)
	} else if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.NewSectionReader(f, 0, maxManifest))
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	line, rest, _ := bytes.Cut(data, []byte("\n"))
	sum := sha256.Sum256(line)
	if string(rest) != hex.EncodeToString(sum[:])+"\n" {
		return nil, fmt.Errorf("%s: %w: %s is corrupt", dir, ErrBackup, manifestName)
	}
	m := new(backupManifest)
	if err := json.Unmarshal(line, m); err != nil {
		return nil, fmt.Errorf("%s: %w: %s: %w", dir, ErrBackup, manifestName, err)
	}
	if err := m.check(); err != nil {
		return nil, fmt.Errorf("%s: %w: %w", dir, ErrBackup, err)
	}
	return m, nil
}

func (m *backupManifest) check() error {
	switch {
	case m.Format != manifestFormat:
		return fmt.Errorf("manifest format is %d, want %d", m.Format, manifestFormat)
	case m.Data != datadir.FormatVersion:
		return fmt.Errorf("%w: found %d, this program needs %d; the directory was not changed", datadir.ErrFormat, m.Data, datadir.FormatVersion)
	case len(m.Groups) < 2 || len(m.Files) > maxBackupFiles:
		return fmt.Errorf("invalid manifest with %d groups and %d files", len(m.Groups), len(m.Files))
	}
	for _, f := range m.Files {
		if !inDataDir(f.Name) || f.Size < 0 {
			return fmt.Errorf("invalid manifest entry %q of %d bytes", f.Name, f.Size)
		}
	}
	return nil
}

// inDataDir reports whether name is in one of the directories that a backup may contain.
func inDataDir(name string) bool {
	if path.Clean(name) != name || strings.ContainsAny(name, "\\:\x00") {
		return false
	}
	dir := path.Dir(name)
	if _, ok := datadir.ParseGroupDir(path.Dir(dir)); ok {
		return slices.Contains([]string{"checkpoints", "keys", "segments"}, path.Base(dir))
	}
	return dir == datadir.WALDir || dir == datadir.CatalogDir
}
