package node

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

func TestNodeWaitsForSpaceToRewriteItsLog(t *testing.T) {
	slow.Skip(t)
	disk := vfstest.NewFault(vfs.OS())

	cfg := testConfig(t, "1", t.TempDir())
	cfg.FS = disk
	n := openNode(t, cfg)
	put(t, []*Node{n}, 1, "before")
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}

	// The node can be stopped while it waits.
	ctx, stop := context.WithCancel(t.Context())
	var syncs atomic.Int32
	disk.Add(vfstest.Rule{
		Op:    vfstest.OpSync,
		Name:  "*.wal",
		Times: 6,
		Err:   vfs.ErrNoSpace,
		Before: func(vfstest.Op, string) {
			if syncs.Add(1) == 2 {
				stop()
			}
		},
	})

	if _, err := Open(ctx, cfg); !errors.Is(err, context.Canceled) || !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("Open on a full disk = %v, want it to wait until it is canceled", err)
	}

	n = openNode(t, cfg)

	if got := syncs.Load(); got != 6 {
		t.Errorf("the node opened after %d failed syncs, want all 6", got)
	}
	wantKey(t, []*Node{n}, 1, "before")
}
