package request

import (
	"context"
	"net"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/audit"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/listener"
)

// TLSListener describes a socket that uses TLS, and the certificates that it has loaded.
type TLSListener struct {
	Protocol string
	Address  string // host:port
	CertFile string
	Chain    [][]byte // the certificate and its intermediates, in DER
	CAFile   string   // several paths are separated by commas
	CAs      [][]byte // the CAs that verify peers, in DER
}

// BodyLimits are the sizes in bytes of the largest messages that the protocols accept. Zero leaves
// only the limit on all requests.
type BodyLimits struct {
	AMQP, MQTT int64
	Kafka      int64 // unless the topic has max.message.bytes
}

// Listener describes a listening socket for /api/overview.
type Listener struct {
	Protocol string // "amqp", "mqtt", "kafka", "stomp", "http"
	Address  net.Addr
	// Advertised is the HOST:PORT at which clients are told to reach the socket, or empty.
	Advertised string
}

// Config configures a Server.
type Config struct {
	// Ready returns nil if the node can serve clients, and the reason otherwise.
	Ready func() error
	// Cluster is the cluster name in responses. The default is the node name.
	Cluster string
	Version string
	// Product is the name that AMQP clients see. "RabbitMQ" selects its authentication realm.
	Product string
	// Listeners returns the node's listening sockets. It may be nil.
	Listeners func() []Listener
	// TLSListeners returns the sockets that use TLS, including the cluster's. It may be nil.
	TLSListeners func() []TLSListener
	// KafkaMembers decodes the stored metadata of a Kafka consumer group. It may be nil.
	KafkaMembers func(metadata []byte) []kernel.GroupMember
	// KafkaGroupType returns the type of the group with that metadata. It may be nil.
	KafkaGroupType func(metadata []byte) string
	// DeleteKafkaGroup deletes a Kafka consumer or share group for a client. It may be nil.
	DeleteKafkaGroup func(ctx context.Context, c *broker.Conn, name string) error
	// OpenFiles returns the process's open file descriptors and their limit. It may be nil.
	OpenFiles func() (used, limit int)
	// Issuers are the issuers of tokens. Those with a label offer single sign-on.
	Issuers []*oidc.Issuer
	// Configured are the users and roles that the node's configuration names. An import of definitions does not prune them.
	Configured definitions.Configured
	// CheckGroupConfig validates a config of a Kafka group in definitions.
	CheckGroupConfig func(kernel.ConfigChange) error
	// Gatherer provides /metrics. If it is nil, the page is empty.
	Gatherer prometheus.Gatherer
	// Memory is the budget of all requests and responses in bytes. Zero means 256 MiB, and
	// the least is 64 MiB.
	Memory int64
	// Input is the node's memory for the payloads of publishes. It may be nil.
	Input *account.Input
	// MaxBody limits the bodies of POST /api/publish.
	MaxBody BodyLimits
	// Forwarding finds the client's address in a request from a trusted reverse proxy.
	Forwarding listener.Forwarding
	Audit      *audit.Log // may be nil
	Log        zerolog.Logger
}
