package ordinary

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

var idleMachine = flag.Bool("idle-machine", false,
	"nothing else runs, so the status may not even report an unavailable node or quorum")

// stallKinds are the problems that a cluster really has while other work starves it of the processor or the disk.
var stallKinds = []string{"not_ready", "missing_node", "no_quorum", "missing_replica"}

// checkStatus returns an error if a node lists one.
func checkStatus(api harness.API) error {
	if *idleMachine {
		return api.NoErrors()
	}

	list, _ := api.Problems() // a starved node may not answer
	for _, p := range list {
		if p.Severity == "error" && !slices.Contains(stallKinds, p.Kind) {
			return fmt.Errorf("got the problem %+v, want no error", p)
		}
	}
	return nil
}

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
		for i := 0; wakeup.Sleep(ctx, time.Second); i++ {
			w.checking.Lock()
			err := checkStatus(in.nodes[i%len(in.nodes)].API())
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
