package publish

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
)

// AdmitCopy checks that a user's migration may append size bytes to a topic now, as ToPartition does for a
// producer. forward reports whether MQTT subscribers of the topic's name must get the records.
func (s *Service) AdmitCopy(ctx context.Context, c *topology.Client, t *kernel.Topic, size int) (forward bool, err error) {
	if err := s.admit(ctx.Done()); err != nil {
		return false, err
	}
	if err := c.Allow(kernel.Write, topology.KindTopic, t.Name); err != nil {
		return false, err
	}
	if st := s.cfg.Quotas.Storage(t.Tenant); st != nil && size > 0 {
		if err := st.Admit(size, quota.Ordinary, ctx.Done()); err != nil {
			return false, err
		}
	}

	from := c.Sender()
	forward = c.Tenant().Table().HasSubscribers(t.Name, from)
	return forward, from.Rights.Err()
}
