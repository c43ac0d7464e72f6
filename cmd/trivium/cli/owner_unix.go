//go:build unix

package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// keepOwner runs change, which writes to the data directory dir. If this process runs as root, it
// then gives root's files there to the owner of dir, or of the directory in which dir was created.
// A node that runs as that user could not open them otherwise.
func keepOwner(dir string, change func() error) error {
	parent, top := dir, "."
	info, err := os.Stat(parent)
	for errors.Is(err, fs.ErrNotExist) && parent != filepath.Dir(parent) {
		parent, top = filepath.Dir(parent), filepath.Base(parent)
		info, err = os.Stat(parent)
	}
	if err != nil || os.Geteuid() != 0 || ownerOf(info).Uid == 0 {
		return change()
	}

	changeErr := change()
	if err := giveTo(ownerOf(info), parent, top); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return errors.Join(changeErr, fmt.Errorf("give the files in %s to user %d: %w", dir, ownerOf(info).Uid, err))
	}
	return changeErr
}

func ownerOf(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }

// giveTo changes the owner of root's files in top, which is in parent. It follows no link out of
// parent, in which another user can write.
func giveTo(owner *syscall.Stat_t, parent, top string) error {
	root, err := os.OpenRoot(parent)
	if err != nil {
		return err
	}
	defer root.Close()

	return fs.WalkDir(root.FS(), top, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && entry.Name() == "lost+found" {
			return fs.SkipDir
		}
		info, err := root.Lstat(name)
		if err != nil || ownerOf(info).Uid != 0 {
			return err
		}
		return root.Lchown(name, int(owner.Uid), int(owner.Gid))
	})
}
