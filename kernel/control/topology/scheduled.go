package topology

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A due message stays in the delay topic for a moment after its queue has got it. releaseWait is how long a conditional
// deletion waits for such a message to go, and releasePoll how often it looks.
const (
	releaseWait = 2 * time.Second
	releasePoll = 20 * time.Millisecond
)

// checkNothingScheduled returns CodePrecondition if a message is scheduled for a queue.
func (c *Client) checkNothingScheduled(ctx context.Context, name string, g shareGroup) error {
	for deadline := time.Now().Add(releaseWait); ; {
		topic, mayWait := c.delayTopicOf(g)
		if !mayWait {
			return nil
		}

		due, err := c.s.cfg.FindScheduled(ctx, topic, g.Address)
		if err != nil || due == 0 {
			return err
		}
		if due > kernel.Millis() || time.Now().After(deadline) || !wakeup.Sleep(ctx, releasePoll) {
			return kernel.Errorf(kernel.CodePrecondition, "queue", name,
				"queue '%s' in vhost '%s' not empty: messages are scheduled for it", name, c.tenant.Name())
		}
	}
}
