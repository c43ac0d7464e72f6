package cluster

import (
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

func getTieredStorage(c *request.Caller, _ *api.NoParameters) (*api.TieredStorage, error) {
	s := c.Broker.Node.TierStatus()
	info := api.TieredStorage{
		Node:           c.NodeID,
		Enabled:        s.Settings.Enabled,
		LocalRetention: s.Settings.LocalRetention.Milliseconds(),
		CacheBytes:     s.CacheBytes,
		Replicas:       []api.TierReplica{},
		Lost:           describeLosses(c.Status.Losses(c.Ctx)),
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

func relocateObjects(c *request.Caller, req *api.RelocateRequest) (*api.Relocation, error) {
	if err := c.RemoveDeadlines(); err != nil {
		return nil, err
	}

	location, err := c.Broker.Node.RelocateObjects(c.Ctx, req.Body.Force)
	if err != nil {
		return nil, err
	}

	c.Audit(request.Fields{"location": location, "force": req.Body.Force})
	return &api.Relocation{Location: location}, nil
}
