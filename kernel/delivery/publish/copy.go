package publish

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
)

// AdmitCopy checks that a user's migration may append size bytes to a topic now, as ToPartition does for a
// producer. The records are history, so they are not for the MQTT subscribers of the topic's name.
func (s *Service) AdmitCopy(ctx context.Context, c *topology.Client, t *kernel.Topic, size int) error {
	if err := s.admit(ctx.Done()); err != nil {
		return err
	}
	if err := c.Allow(kernel.Write, topology.KindTopic, t.Name); err != nil {
		return err
	}
	if st := s.cfg.Quotas.Storage(t.Tenant); st != nil && size > 0 {
		return st.Admit(size, quota.Ordinary, ctx.Done())
	}
	return nil
}
