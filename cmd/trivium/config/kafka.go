package config

import (
	"net"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/protocols/bridge/migration"
)

// Kafka configures the Kafka listeners.
type Kafka struct {
	Listen         Address `key:"listen" default:"localhost:9092" flag:"kafka" about:"Kafka listen address (''host:port'' or off)"`
	TLSListen      Address `key:"tls_listen" default:"off" about:"Kafka over TLS listen address (''host:port'' or off), usually port 9093"`
	Advertise      string  `key:"advertise" about:"''host:port'' advertised to Kafka clients; empty uses the address that the client connected to"`
	TLSAdvertise   string  `key:"tls_advertise" about:"''host:port'' advertised to Kafka clients over TLS; empty uses the address that the client connected to"`
	ProxyProtocol  string  `key:"proxy_protocol" default:"off" choice:"off|optional|required" about:"whether Kafka connections start with a PROXY protocol header"`
	ClientAuth     string  `key:"client_auth" choice:"|off|request|require" about:"client certificate policy for Kafka over TLS; empty uses tls.client_auth"`
	MaxConnections int     `key:"max_connections" default:"0" min:"0" max:"10000000" about:"maximum open Kafka connections; 0 = only connections.max applies"`
	MaxBatch       Bytes   `key:"max_batch" default:"1048588" min:"1KiB" max:"16MiB" about:"maximum size of a Kafka record batch"`

	ExternalListen    Address `key:"external_listen" default:"off" about:"listen address (''host:port'' or off) for Kafka clients outside the container network, usually port 19092"`
	ExternalAdvertise string  `key:"external_advertise" about:"''host:port'' advertised to the clients of kafka.external_listen"`
	ExternalTLS       bool    `key:"external_tls" default:"false" about:"whether kafka.external_listen uses TLS"`

	OffsetsRetention time.Duration `key:"offsets_retention" default:"168h" min:"1s" about:"time after which a consumer group without members or commits loses its offsets"`

	MaxTransactionTimeout time.Duration `key:"max_transaction_timeout" advanced:"true" default:"15m" min:"1s" about:"longest transaction timeout that a Kafka producer may ask for; an open transaction delays the queues that it has written to"`
	TransactionalIDExpiry time.Duration `key:"transactional_id_expiry" advanced:"true" default:"168h" min:"1s" about:"time after which an unused transactional ID is deleted"`
}

func (k *Kafka) check(p *problems) {
	checkAdvertised(p, "kafka.advertise", k.Advertise)
	checkAdvertised(p, "kafka.tls_advertise", k.TLSAdvertise)
	checkAdvertised(p, "kafka.external_advertise", k.ExternalAdvertise)
	if k.ExternalListen.Off() != (k.ExternalAdvertise == "") {
		p.add("kafka.external_listen", "kafka.external_listen and kafka.external_advertise must be set together")
	}
}

// checkAdvertised requires an address that clients can dial, which excludes wildcards.
func checkAdvertised(p *problems, name, addr string) {
	if addr == "" {
		return
	}

	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		p.add(name, "%q is not host:port", addr)
		return
	}

	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
		p.add(name, "%q has no valid port", addr)
	}
	if ip := net.ParseIP(host); host == "" || (ip != nil && ip.IsUnspecified()) {
		p.add(name, "clients cannot connect to %s", addr)
	}
}

// KafkaDefaults returns the settings that a migration compares with those of Kafka's brokers.
func (c *Config) KafkaDefaults() migration.Defaults {
	s := c.Settings()
	return migration.Defaults{
		OffsetRetention:       c.Kafka.OffsetsRetention,
		TransactionTimeout:    c.Kafka.MaxTransactionTimeout,
		TransactionalIDExpiry: c.Kafka.TransactionalIDExpiry,
		MaxBatchBytes:         int(c.Kafka.MaxBatch),
		Partitions:            s.AutoCreatePartitions,
		AutoCreateTopics:      s.AutoCreateTopics,
		AnonymousUser:         s.AnonymousUser,
	}
}
