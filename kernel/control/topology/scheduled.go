package topology

import (
	"context"
	"math"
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

// scheduledCountTime limits how long a preview or a report waits for the number of scheduled messages.
const scheduledCountTime = 2 * time.Second

// CountScheduled returns how many messages are scheduled for the queue at addr, and are not due yet. That takes a read of all
// delayed messages of the tenant. isKnown is false if the read fails, or takes more than a moment.
func (s *Service) CountScheduled(ctx context.Context, addr kernel.ShareGroupAddress) (n int64, isKnown bool) {
	tenant, hasTenant := s.view.Tenant(addr.Tenant)
	g, exists := findGroup(s.view.State(), addr)
	if !hasTenant || !exists {
		return 0, true
	}
	topic, mayWait := delayTopicOf(tenant, g)
	if !mayWait {
		return 0, true
	}

	ctx, cancel := context.WithTimeout(ctx, scheduledCountTime)
	defer cancel()

	n, _, err := s.cfg.CountScheduled(ctx, topic, addr, math.MaxInt64)
	if err != nil {
		return 0, false
	}
	return n, true
}

// scheduledAtMost returns an upper bound of the messages that are scheduled for a queue, or any number above most if they
// are more. A scheduled message is stored in its queue before it leaves the delay topic, so a caller that counts the queue
// afterwards misses none.
func (c *Client) scheduledAtMost(ctx context.Context, g shareGroup, most int64) (int64, error) {
	for deadline := time.Now().Add(releaseWait); ; {
		topic, mayWait := delayTopicOf(c.tenant, g)
		if !mayWait {
			return 0, nil
		}

		waiting, due, err := c.s.cfg.CountScheduled(ctx, topic, g.Address, most)
		isFinal := err != nil || due == 0 || waiting > most
		if isFinal || time.Now().After(deadline) || !wakeup.Sleep(ctx, releasePoll) {
			return waiting + due, err
		}
	}
}
