//go:build unix

package local

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// keepOwner runs change, which writes to the data directory dir. If this process runs as root, keepOwner then transfers
// the files in dir that root owns to the owner of dir. If change creates dir, the owner of the nearest existing parent
// is used. A node that runs as that user could not open the files otherwise.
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

// giveTo transfers to owner the files that root owns in top, a directory within parent. It follows no symbolic link out
// of parent, because another user can write to parent and could plant such a link.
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
