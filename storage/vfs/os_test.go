package vfs

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"
)

func TestErrorKinds(t *testing.T) {
	for err, want := range map[error]error{
		syscall.ENOSPC: ErrNoSpace,
		syscall.EDQUOT: ErrNoSpace,
		syscall.EMFILE: ErrNoFiles,
		syscall.ENFILE: ErrNoFiles,
	} {
		if got := osError(&fs.PathError{Op: "open", Path: "f", Err: err}); !errors.Is(got, want) || !errors.Is(got, err) {
			t.Errorf("osError(%v) = %v, want it to match both the vfs error and the errno", err, got)
		}
	}
}
