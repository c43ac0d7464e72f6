package config

import (
	"time"

	"github.com/trivium-mq/trivium/storage/tier"
)

// TieredStorage configures the use of the object store for segments.
type TieredStorage struct {
	Enabled        bool          `key:"enabled" default:"false" about:"upload segments to the object store, and delete their local copies after the local retention or when the disk fills up"`
	LocalRetention time.Duration `key:"local_retention" default:"24h" min:"0s" about:"time for which uploaded messages also stay on the local disks, unless their topic sets local.retention.ms"`
	DeleteDelay    time.Duration `key:"delete_delay" advanced:"true" default:"1h" min:"0s" about:"time for which an object stays after its messages were deleted, so that running backups can finish"`
	Cache          Bytes         `key:"cache" advanced:"true" default:"64MiB" min:"8MiB" about:"memory for data read from the object store, including read-ahead"`
}

// Settings returns the settings for the broker.
func (t *TieredStorage) Settings() tier.Settings {
	return tier.Settings{
		Enabled:        t.Enabled,
		LocalRetention: t.LocalRetention,
		DeleteDelay:    t.DeleteDelay,
		CacheBytes:     int64(t.Cache),
	}
}

func (c *Config) checkTieredStorage(p *problems) {
	if size := c.Storage.FlushSize; size > 0 && size < 1<<20 {
		p.add("storage.flush_size", "must be 0 or at least 1MiB")
	}
	if c.TieredStorage.Enabled && !c.ObjectStore.Enabled() {
		p.add("tiered_storage.enabled", "needs object_store.bucket")
	}
}
