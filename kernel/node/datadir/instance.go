package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path"

	"github.com/trivium-mq/trivium/storage/statefile"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// instanceName is the file with the cluster.instance in which the node last ran as a member.
const instanceName = "instance.json"

// instanceFile is the JSON layout of instance.json.
type instanceFile struct {
	Instance string `json:"instance"`
}

// RanAs reports whether the last call of RecordInstance for dir named instance.
func RanAs(fsys vfs.FS, dir, instance string) (bool, error) {
	var file instanceFile
	err := statefile.Read(fsys, path.Join(dir, instanceName), &file)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return file.Instance == instance, err
}

// RecordInstance persists that the node is a member of its cluster while it runs as instance.
func RecordInstance(fsys vfs.FS, dir, instance string) error {
	if same, err := RanAs(fsys, dir, instance); same && err == nil {
		return nil
	}
	if err := statefile.Write(fsys, path.Join(dir, instanceName), instanceFile{instance}); err != nil {
		return fmt.Errorf("write %s: %w", instanceName, err)
	}
	return nil
}
