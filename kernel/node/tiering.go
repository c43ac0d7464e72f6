package node

import (
	"context"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/storage/tier"
)

// TierSettings configures tiered storage.
type TierSettings = tier.Settings

// openBucket returns the node's access to remote segments, or nil if there is no object store.
func (n *Node) openBucket() *tier.Bucket {
	if n.cfg.ObjectStore == nil {
		return nil
	}
	return tier.NewBucket(tier.Config{
		Settings: n.cfg.Tier,
		Store:    n.cfg.ObjectStore,
		Cluster:  n.Identity.Cluster,
		Former:   func() []string { return n.Catalog.State().FormerClusters() },
		ReadOnly: n.Identity.IsStandby() || n.Identity.Drill,
		Home:     objectHome{n},
		Logger:   n.log,
		Tasks:    n.cfg.Tasks,
	})
}

// ObjectLocation returns the location of this node's object store, or "" if it has none.
func (n *Node) ObjectLocation() string {
	if n.cfg.ObjectStore == nil {
		return ""
	}
	return n.cfg.ObjectStore.Location()
}

// topicConfig implements store.Config.TopicConfig.
func (n *Node) topicConfig(id kernel.TopicID) kernel.TopicConfig {
	if t, ok := n.Catalog.State().TopicByID(id); ok {
		return t.Config
	}
	return nil
}

// topicName implements store.Config.TopicName.
func (n *Node) topicName(id kernel.TopicID) (tenant, name string) {
	if t, ok := n.Catalog.State().TopicByID(id); ok {
		return t.Tenant, t.Name
	}
	return "", ""
}

// objectHome implements tier.Home on the catalog.
type objectHome struct{ n *Node }

func (h objectHome) Location() string {
	value, _ := h.n.Catalog.State().Value(catalog.ObjectLocationKey)
	return string(value)
}

func (h objectHome) Claim(ctx context.Context, location string) error {
	return h.record(ctx, location, false)
}

func (h objectHome) record(ctx context.Context, location string, replace bool) error {
	if !h.n.awaitStart() {
		return StoppingError()
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return h.n.cfg.UpdateCatalog(ctx, func(tx *controller.Tx) error {
		tx.Lock(catalog.ObjectLocationKey)
		if _, ok := tx.State.Value(catalog.ObjectLocationKey); !ok || replace {
			tx.Add(catalog.PutValue{Key: catalog.ObjectLocationKey, Value: []byte(location)})
		}
		return nil
	})
}

// RelocateObjects records this node's bucket and prefix as the location of the cluster's remote segments, and returns
// that location. Unless force is set, the bucket must already hold the objects of this node's replicas. Errors:
// CodePrecondition, CodeUnavailable.
func (n *Node) RelocateObjects(ctx context.Context, force bool) (location string, err error) {
	if n.bucket == nil {
		return "", kernel.NewError(kernel.CodePrecondition, "this node has no object store; set object_store.bucket")
	}

	location = n.cfg.ObjectStore.Location()
	var absent []string
	for _, r := range n.Replicas() {
		keys, err := r.Store.AbsentObjects(ctx)
		if err != nil {
			return "", kernel.NewError(kernel.CodeUnavailable, "%v", err)
		}
		absent = append(absent, keys...)
	}
	if len(absent) > 0 && !force {
		return "", kernel.NewError(kernel.CodePrecondition, "%s lacks %d objects, such as %s; copy them first",
			location, len(absent), absent[0])
	}
	return location, objectHome{n}.record(ctx, location, true)
}

// TierStatus describes tiered storage on one node.
type TierStatus struct {
	Settings   TierSettings
	Outage     error // why the object store is unreachable; nil if it is not
	CacheBytes int64
	Replicas   []ReplicaTierStatus // empty without an object store
}

// ReplicaTierStatus describes where the segments of one replica are.
type ReplicaTierStatus struct {
	Group uint32
	tier.Status
}

// TierStatus describes tiered storage on this node.
func (n *Node) TierStatus() TierStatus {
	s := TierStatus{Settings: n.cfg.Tier}
	if n.bucket == nil {
		return s
	}
	s.Outage = n.bucket.Outage()
	s.CacheBytes = n.bucket.CacheBytes()
	for _, r := range n.Replicas() {
		s.Replicas = append(s.Replicas, ReplicaTierStatus{r.ID, r.Store.TierStatus()})
	}
	return s
}

var (
	descTierUp = newDesc("tiered_storage_store_up",
		"0 while the object store does not answer this node, or is not the one that holds the segments.")
	descTierErrors     = newDesc("tiered_storage_errors_total", "Failed reads, probes, uploads, evictions, repairs and deletions.")
	descTierUploaded   = newDesc("tiered_storage_uploaded_bytes_total", "Segment bytes written to the object store.")
	descTierDownloaded = newDesc("tiered_storage_downloaded_bytes_total", "Bytes read from the object store for readers and run tables.")
	descTierVerified   = newDesc("tiered_storage_verified_bytes_total", "Bytes read from the object store to verify objects.")
	descTierEvicted    = newDesc("tiered_storage_evicted_segments_total", "Local copies of remote segments that were deleted.")
	descTierDeleted    = newDesc("tiered_storage_deleted_objects_total", "Objects deleted from the object store.")
	descTierRepaired   = newDesc("tiered_storage_repaired_objects_total", "Damaged or absent objects that were replaced.")
	descTierCache      = newDesc("tiered_storage_cache_bytes", "Memory for data read from the object store.")
	descTierRemote     = newDesc("tiered_storage_remote_bytes", "Size of the group's live segments in the object store.", "data_group")
	descTierLocal      = newDesc("tiered_storage_local_bytes", "Size of the group's live segments on this node's disk.", "data_group")
	descTierLocalOnly  = newDesc("tiered_storage_local_only_bytes",
		"Size of the local segments that are not in the object store.", "data_group")
	descTierDamaged = newDesc("tiered_storage_damaged_objects",
		"Damaged or absent objects of which no intact copy was found.", "data_group")

	tierDescs = []*prometheus.Desc{descTierUp, descTierErrors,
		descTierUploaded, descTierDownloaded, descTierVerified, descTierEvicted,
		descTierDeleted, descTierRepaired, descTierCache, descTierRemote, descTierLocal, descTierLocalOnly, descTierDamaged}
)

// collectTier exports the metrics of tiered storage, if there is an object store.
func (n *Node) collectTier(ch chan<- prometheus.Metric, gauge func(*prometheus.Desc, float64, ...string)) {
	if n.bucket == nil {
		return
	}

	m := &n.bucket.Metrics
	for d, v := range map[*prometheus.Desc]uint64{
		descTierErrors:     m.Errors.Load(),
		descTierUploaded:   m.UploadedBytes.Load(),
		descTierDownloaded: m.DownloadedBytes.Load(),
		descTierVerified:   m.VerifiedBytes.Load(),
		descTierEvicted:    m.Evicted.Load(),
		descTierDeleted:    m.Deleted.Load(),
		descTierRepaired:   m.Repaired.Load(),
	} {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v))
	}

	s := n.TierStatus()
	gauge(descTierUp, flag(s.Outage == nil))
	gauge(descTierCache, float64(s.CacheBytes))

	for _, r := range s.Replicas {
		id := strconv.Itoa(int(r.Group))
		gauge(descTierRemote, float64(r.RemoteBytes), id)
		gauge(descTierLocal, float64(r.LocalBytes), id)
		gauge(descTierLocalOnly, float64(r.LocalOnlyBytes), id)
		gauge(descTierDamaged, float64(len(r.Damaged)), id)
	}
}
