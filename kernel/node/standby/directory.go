package standby

import (
	"errors"
	"fmt"
	"io/fs"
	"path"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/storage/statefile"
	"github.com/trivium-mq/trivium/storage/vfs"
)

const (
	cutFileName = "cut.json"
	savedDir    = "last-whole"
)

// directory is a standby's data directory, or the saved state within it. It holds a whole state if, and only if, it has
// a cut file.
type directory struct {
	fs   vfs.FS
	path string
}

// cutFile is the JSON layout of cut.json.
type cutFile struct {
	// Raft is the ID of the replicas. A standby that rejoins after corruption has new ones, to which the cut does not apply.
	Raft string       `json:"raft"`
	Cut  *cluster.Cut `json:"cut"`
}

func (d directory) file(name string) string { return path.Join(d.path, name) }

func (d directory) saved() directory { return directory{d.fs, d.file(savedDir)} }

// read decodes a state file, and reports whether it exists.
func (d directory) read(name string, v any) (found bool, err error) {
	err = statefile.Read(d.fs, d.file(name), v)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

func (d directory) write(name string, v any) error { return statefile.Write(d.fs, d.file(name), v) }

// remove durably deletes a file, if it exists.
func (d directory) remove(name string) error {
	err := d.fs.Remove(d.file(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return d.fs.SyncDir(d.path)
}

// wholeState is the state that a promotion gives.
type wholeState struct {
	cut   *cluster.Cut // nil if the standby has never had a whole state
	saved bool         // it is in the saved directory
}

// whole returns the newest whole state in a data directory.
func (d directory) whole() (wholeState, error) {
	id, err := datadir.ReadIdentity(d.fs, d.path)
	if err != nil {
		return wholeState{}, err
	}

	var own, saved cutFile
	if _, err := d.read(cutFileName, &own); err != nil || (own.Cut != nil && own.Raft == id.Raft) {
		return wholeState{cut: own.Cut}, err
	}
	found, err := d.saved().read(cutFileName, &saved)
	return wholeState{cut: saved.Cut, saved: found}, err
}

// checkRoomToSave returns an error if save would leave less than a file of the log free.
func (d directory) checkRoomToSave() error {
	size, sizeErr := datadir.CopySize(d.fs, d.path)
	free, err := d.fs.Free(d.path)
	if err := errors.Join(sizeErr, err); err != nil {
		return err
	}
	if need := size + datadir.LogUnit(d.fs, d.path); free < need {
		return fmt.Errorf("that needs %s of disk space, and %s are free", humanize.IBytes(uint64(need)), humanize.IBytes(uint64(free)))
	}
	return nil
}

// save copies the closed replicas, which are whole at cut, and then gives up their cut. The directory has a whole state
// after a crash at any point.
func (d directory) save(cut *cluster.Cut) error {
	if err := d.dropSaved(); err != nil {
		return err
	}

	err := datadir.CopyReplicas(d.fs, d.path, d.saved().path)
	if err == nil {
		err = d.saved().write(cutFileName, cutFile{Cut: cut})
	}
	if err != nil {
		return errors.Join(err, d.dropSaved())
	}
	return d.remove(cutFileName)
}

// dropSaved deletes the saved state, if there is one.
func (d directory) dropSaved() error {
	if err := d.saved().remove(cutFileName); err != nil {
		return err
	}
	return datadir.RemoveDir(d.fs, d.saved().path)
}
