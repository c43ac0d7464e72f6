package flow

import (
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel/rules/account"
)

func TestClientThatWithholdsOutputIsEvictedOnlyIfOthersWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 1 << 20
		budget := (&account.Pool{Limit: limit}).Of(nil)
		holder, other := NewOutbox(budget, &Framing{Heartbeat: "beat"}), NewOutbox(budget, nil)
		server, client := net.Pipe()
		defer client.Close()
		ended := make(chan error, 1)
		go func() { ended <- holder.Run(server) }()
		synctest.Wait()

		holder.Lock()
		holder.Withhold(2 * limit)
		holder.UnlockAndWake(0)
		time.Sleep(3 * account.Patience)
		if len(ended) > 0 {
			t.Fatalf("while nobody waits: got %v, want the client kept", <-ended)
		}

		for begin := time.Now(); len(ended) == 0 && time.Since(begin) < 3*account.Patience; time.Sleep(pollTime) {
			other.Lock()
			other.Reserve(1)
			other.Unlock()
		}

		holder.End()
		if err := <-ended; !errors.Is(err, account.ErrSlowHolder) {
			t.Errorf("while another client waits: got %v, want ErrSlowHolder", err)
		}

		holder.Lock()
		holder.Withhold(-2 * limit)
		holder.Unlock()
	})
}
