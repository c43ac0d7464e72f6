// Package bridge attaches to a broker the services that move messages without a client: shovels, topic routes and
// migrations. They use the kernel, which knows them only as broker.Bridges.
package bridge

import (
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/protocols/bridge/migration"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
	"github.com/trivium-mq/trivium/protocols/bridge/topicroute"
)

// Config configures the bridges.
type Config struct {
	// Remote connects shovels to other brokers and to web servers. It may be nil.
	Remote shovel.Dialer
	// DialKafka connects a migration to its Kafka cluster. Nil turns migrations off.
	DialKafka migration.Dialer
	// KafkaDefaults are the settings that a migration compares with those of Kafka's brokers.
	KafkaDefaults migration.Defaults
	Logger        zerolog.Logger
}

// Services implements broker.Bridges. Its fields are set once broker.Open has returned.
type Services struct {
	Shovels    *shovel.Service
	Migrations *migration.Service

	routes *topicroute.Service
	cfg    Config
}

// New returns the bridges for the configuration of one broker.
func New(cfg Config) *Services { return &Services{cfg: cfg} }

// Attach implements broker.Bridges.
func (s *Services) Attach(b *broker.Broker, router *rpc.Router) {
	s.Shovels = shovel.New(shovel.Config{
		View:       b.View,
		Controller: b.Controller,
		Router:     router,
		Groups:     b.Groups,
		Host:       b.Host,
		Topology:   b.Topology,
		Publish:    b.Publish,
		Quotas:     b.Quotas,
		Retained:   b.Retained,
		Transient:  b.Transient,
		Remote:     s.cfg.Remote,
		ClusterID:  b.Node.ClusterID,
		Discards:   b.Node.Discards,
		Logger:     s.cfg.Logger,
	})

	s.Migrations = migration.New(migration.Config{
		View:           b.View,
		Groups:         b.Groups,
		Publish:        b.Publish,
		Quotas:         b.Quotas,
		Shovels:        s.Shovels,
		Users:          b.Manager,
		ConsumerGroups: b.ConsumerGroups,
		Defaults:       s.cfg.KafkaDefaults,
		Dial:           s.cfg.DialKafka,
		Logger:         s.cfg.Logger,
	})

	s.routes = topicroute.New(topicroute.Config{
		View:     b.View,
		Host:     b.Host,
		Topology: b.Topology,
		Publish:  b.Publish,
		Discards: b.Node.Discards,
		Logger:   s.cfg.Logger,
	})
}

// Orphan implements broker.Bridges.
func (s *Services) Orphan(tx *controller.Tx, user *access.Departure) { shovel.OrphanShovels(tx, user) }

// RouteProgress implements broker.Bridges.
func (s *Services) RouteProgress(tenant, name string, at kernel.Location) status.RouteProgress {
	return s.routes.Progress(tenant, name, at)
}

// Close implements broker.Bridges.
func (s *Services) Close() {
	s.Shovels.Close()
	s.routes.Close()
}
