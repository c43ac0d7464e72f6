package leader

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// forgetInterval is how often a leader looks for idle producers. A new producer of a tenant that is
// short of memory retries for about that long.
const forgetInterval = 5 * time.Second

// forgetProducers removes idle producers until the term ends.
func (l *Leader) forgetProducers() {
	for wakeup.Sleep(l.ctx, forgetInterval) {
		if kernel.ClockAgreed() {
			_ = l.store.ForgetProducers(l.ctx, kernel.Corrected(l.host.cfg.Now())) // a failure is retried
		}
	}
}
