package admin

import (
	"net/http"
)

// tierInfo describes tiered storage on the node that was asked.
type tierInfo struct {
	Node           string            `json:"node"`
	Enabled        bool              `json:"enabled"`
	Outage         string            `json:"outage,omitempty"` // why the object store cannot be used
	LocalRetention int64             `json:"local_retention_ms"`
	CacheBytes     int64             `json:"cache_bytes"`
	Replicas       []tierReplicaInfo `json:"replicas"`
	Lost           []lossInfo        `json:"lost"` // in the whole cluster
}

type tierReplicaInfo struct {
	Group          uint32   `json:"data_group"`
	RemoteSegments int      `json:"remote_segments"`
	RemoteBytes    int64    `json:"remote_bytes"`
	LocalBytes     int64    `json:"local_bytes"`
	LocalOnlyBytes int64    `json:"local_only_bytes"`
	Damaged        []string `json:"damaged_objects"`
}

// getTieredStorage is GET /api/tiered-storage.
func getTieredStorage(c *call) error {
	s := c.s.broker.Node.TierStatus()
	info := tierInfo{
		Node: c.s.id, Enabled: s.Settings.Enabled, LocalRetention: s.Settings.LocalRetention.Milliseconds(), CacheBytes: s.CacheBytes,
		Replicas: []tierReplicaInfo{}, Lost: describeLosses(c.s.status.Losses(c.r.Context())),
	}
	if s.Outage != nil {
		info.Outage = s.Outage.Error()
	}

	for _, r := range s.Replicas {
		info.Replicas = append(info.Replicas, tierReplicaInfo{
			Group: r.Group, RemoteSegments: r.RemoteSegments, RemoteBytes: r.RemoteBytes, LocalBytes: r.LocalBytes,
			LocalOnlyBytes: r.LocalOnlyBytes, Damaged: append([]string{}, r.Damaged...),
		})
	}
	writeJSON(c.w, http.StatusOK, info)
	return nil
}

// relocateObjects is POST /api/tiered-storage/relocate.
func relocateObjects(c *call) error {
	var body struct {
		Force bool `json:"force"`
	}
	if err := c.read(&body); err != nil {
		return err
	}
	if err := c.removeDeadlines(); err != nil {
		return err
	}

	location, err := c.s.broker.Node.RelocateObjects(c.r.Context(), body.Force)
	if err != nil {
		return err
	}

	auditOf(c.r).add(fields{"location": location, "force": body.Force})
	writeJSON(c.w, http.StatusOK, map[string]string{"location": location})
	return nil
}
