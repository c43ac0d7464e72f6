package ordinary

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/wait"
	"github.com/trivium-mq/trivium/kernel"
)

// statusWatch fails a test if the list of problems has an error.
type statusWatch struct {
	t        *testing.T
	in       *installation
	cancel   context.CancelFunc
	running  sync.WaitGroup
	checking sync.Mutex // held during a check, and while errors are allowed
}

func (in *installation) watchStatus(t *testing.T) *statusWatch {
	ctx, cancel := context.WithCancel(t.Context())
	w := &statusWatch{t: t, in: in, cancel: cancel}
	w.running.Go(func() {
		for i := 0; kernel.Sleep(ctx, time.Second); i++ {
			w.checking.Lock()
			err := in.nodes[i%len(in.nodes)].API().NoErrors()
			w.checking.Unlock()

			if err != nil {
				t.Errorf("status outside a restart: %v", err)
				return
			}
		}
	})
	return w
}

// allowErrorsDuring calls restart, and waits until its errors have cleared.
func (w *statusWatch) allowErrorsDuring(restart func()) {
	w.checking.Lock()
	defer w.checking.Unlock()

	restart()
	for _, n := range w.in.nodes {
		wait.NoError(w.t, "the status after a restart", n.API().NoErrors)
	}
}

func (w *statusWatch) stop() {
	w.cancel()
	w.running.Wait()
}
