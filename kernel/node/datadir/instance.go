package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"

	"github.com/trivium-mq/trivium/storage/vfs"
)

const (
	// instanceName is the file with the cluster.instance in which the node last ran as a member.
	instanceName = "instance"
	// maxInstance bounds the part of it that counts, in bytes.
	maxInstance = 1024
)

// RanAs reports whether the last call of RecordInstance for dir named instance.
func RanAs(fsys vfs.FS, dir, instance string) (bool, error) {
	f, err := fsys.Open(path.Join(dir, instanceName))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	data, err := io.ReadAll(io.NewSectionReader(f, 0, maxInstance))
	return string(data) == instance[:min(len(instance), maxInstance)], errors.Join(err, f.Close())
}

// RecordInstance persists that the node is a member of its cluster while it runs as instance.
func RecordInstance(fsys vfs.FS, dir, instance string) error {
	if same, err := RanAs(fsys, dir, instance); same && err == nil {
		return nil
	}
	if err := vfs.ReplaceFile(fsys, path.Join(dir, instanceName), []byte(instance)); err != nil {
		return fmt.Errorf("write %s: %w", instanceName, err)
	}
	return nil
}
