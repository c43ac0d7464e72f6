package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path"

	"github.com/trivium-mq/trivium/storage/statefile"
	"github.com/trivium-mq/trivium/storage/vfs"
)

const adminName = "admin.json"

// adminFile is the JSON layout of admin.json.
type adminFile struct {
	Hash string `json:"hash"`
}

// AdminRecord holds a salted hash of the administrator settings with which a node last started.
type AdminRecord struct {
	FS  vfs.FS
	Dir string // the data directory
}

// Read returns the hash of the last Write. found is false if there was none, and after an error.
func (r AdminRecord) Read() (hash string, found bool, err error) {
	var file adminFile
	err = statefile.Read(r.FS, path.Join(r.Dir, adminName), &file)
	if errors.Is(err, fs.ErrNotExist) {
		return "", false, nil
	}
	return file.Hash, err == nil, err
}

// Write atomically replaces the hash.
func (r AdminRecord) Write(hash string) error {
	if err := statefile.Write(r.FS, path.Join(r.Dir, adminName), adminFile{hash}); err != nil {
		return fmt.Errorf("write %s: %w", adminName, err)
	}
	return nil
}
