package config

import (
	"time"

	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/storage/pack"
)

// Storage configures compression, segment files and their integrity checks.
type Storage struct {
	Compression    string        `key:"compression" default:"auto" choice:"auto|off|lz4|zstd" about:"how this node compresses publishes for the log, the segments and the links between nodes; auto = zstd while it takes little CPU time and LZ4 beyond that, or LZ4 on a single node"`
	ScrubInterval  time.Duration `key:"scrub_interval" advanced:"true" default:"168h" min:"0s" about:"interval between integrity checks that read all segment files; 0 = never"`
	ScrubRate      Bytes         `key:"scrub_rate" advanced:"true" default:"4MiB" min:"64KiB" about:"read limit for integrity checks of segment files, in bytes per second"`
	DiscardCorrupt bool          `key:"discard_corrupt" advanced:"true" default:"false" about:"let a single node give up messages that fail their checksum without trivium accept-loss; never after an I/O error or for a missing file"`
	FlushSize      Bytes         `key:"flush_size" advanced:"true" default:"0" min:"0" max:"64MiB" about:"size of the log, before compression, after which a data group writes a segment file and a checkpoint; 0 = 1/16 of the volume, from 32MiB to 64MiB"`
}

// Retention limits how many acknowledged messages are kept for replay.
type Retention struct {
	Budget Bytes `key:"budget" default:"0" about:"total disk space for acknowledged messages that queues keep for replay by default; 0 = 1/5 of the volume, at most 50GiB, or unlimited with tiered storage"`
}

// Limits returns the limits for the broker.
func (c *Config) Limits() broker.Limits {
	return broker.Limits{
		Topology: topology.Limits{Routes: c.Topics.MaxRoutes},
		Retained: retained.Limits{Messages: c.MQTT.MaxRetainedMessages, Bytes: int64(c.MQTT.MaxRetainedBytes), Links: c.MQTT.MaxLinks},
		Sessions: session.Limits{
			BacklogBytes:        int64(c.MQTT.MaxBacklogBytes),
			BacklogMessages:     int64(c.MQTT.MaxBacklogMessages),
			BacklogAge:          c.MQTT.MaxBacklogAge,
			SparedMessages:      c.MQTT.SparedMessages,
			SystemInterval:      c.MQTT.SysInterval,
			Sessions:            c.MQTT.MaxSessions,
			Takeovers:           c.MQTT.MaxTakeovers,
			UserSessions:        c.MQTT.MaxUserSessions,
			TenantSubscriptions: c.MQTT.MaxTenantSubscriptions,
			UserSubscriptions:   c.MQTT.MaxUserSubscriptions,
			Expiry:              c.MQTT.sessionExpiry(),
			QueueQoS0:           c.MQTT.QueueQoS0,
			Subscriptions:       c.MQTT.MaxSubscriptions,
			SubscriptionBytes:   int(c.MQTT.MaxSubscriptionBytes),
			FilterLevels:        c.MQTT.MaxFilterLevels,
			PacketIDs:           c.MQTT.MaxAwaitingPubrel,
			AllPacketIDs:        c.MQTT.MaxAwaitingPubrelTotal,
			Overlap:             c.MQTT.MaxOverlappingFilters,
		},
		Transactions: transaction.Limits{Timeout: c.Kafka.MaxTransactionTimeout, Expiry: c.Kafka.TransactionalIDExpiry},

		Compression:     pack.Effort(c.Storage.Compression),
		OffsetRetention: c.Kafka.OffsetsRetention,
	}
}
