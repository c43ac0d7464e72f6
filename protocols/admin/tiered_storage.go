package admin

import "github.com/trivium-mq/trivium/protocols/admin/api"

func getTieredStorage(c *caller, _ *api.NoParameters) (*api.TieredStorage, error) {
	s := c.s.broker.Node.TierStatus()
	info := api.TieredStorage{
		Node:           c.s.id,
		Enabled:        s.Settings.Enabled,
		LocalRetention: s.Settings.LocalRetention.Milliseconds(),
		CacheBytes:     s.CacheBytes,
		Replicas:       []api.TierReplica{},
		Lost:           describeLosses(c.s.status.Losses(c.ctx)),
	}
	if s.Outage != nil {
		info.Outage = s.Outage.Error()
	}

	for _, r := range s.Replicas {
		info.Replicas = append(info.Replicas, api.TierReplica{
			Group:          r.Group,
			RemoteSegments: r.RemoteSegments,
			RemoteBytes:    r.RemoteBytes,
			LocalBytes:     r.LocalBytes,
			LocalOnlyBytes: r.LocalOnlyBytes,
			Damaged:        append([]string{}, r.Damaged...),
		})
	}
	return &info, nil
}

func relocateObjects(c *caller, req *api.RelocateRequest) (*api.Relocation, error) {
	if err := c.RemoveDeadlines(); err != nil {
		return nil, err
	}

	location, err := c.s.broker.Node.RelocateObjects(c.ctx, req.Body.Force)
	if err != nil {
		return nil, err
	}

	c.Audit(fields{"location": location, "force": req.Body.Force})
	return &api.Relocation{Location: location}, nil
}
