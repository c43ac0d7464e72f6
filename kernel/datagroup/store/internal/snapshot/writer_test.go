package snapshot

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/kvstate"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/repair"
)

// Such a flush could never succeed, and would block all later ones.
func TestFlushFromBeforeAnInstalledCheckpointIsDropped(t *testing.T) {
	w := NewWriter(Config{Keys: new(kvstate.State), Fetcher: new(repair.Fetcher)}, nil)
	job := w.NewFlush(19, 0, nil, nil, 0)
	w.Reset(nil)
	job.Reached()
	if n := w.Queued(); n != 0 {
		t.Errorf("%d jobs are queued, want 0", n)
	}
}
