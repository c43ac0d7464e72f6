package store

import (
	"errors"
	"io/fs"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// Recovery gives up the segments that Inspect reports, so a file that only cannot be opened must not be among them.
func TestInspectFailsIfASegmentMayBeIntact(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	parts, _ := queue(t, g, 1, 1, kernel.Retention{})
	writeSegments(t, g, parts, 1)
	flushNow(t, g)
	n.close(g)

	inspect := func(cause error) (*Inspection, error) {
		fsys := vfstest.NewFault(n.fs, vfstest.Rule{Op: vfstest.OpOpen, Name: "*.seg", Err: cause})
		return Inspect(fsys, 1, "data/p1", "data/p1/segments")
	}

	for _, cause := range []error{fs.ErrPermission, vfs.ErrNoFiles, segment.ErrVersion} {
		if in, err := inspect(cause); !errors.Is(err, cause) {
			t.Errorf("Inspect: got %+v and error %v, want the error %v", in, err, cause)
		}
	}
	if in, err := inspect(fs.ErrNotExist); err != nil || len(in.Segments) != 1 {
		t.Errorf("Inspect without the file: got %+v and error %v, want one bad segment", in, err)
	}
}
