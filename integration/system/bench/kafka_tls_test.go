package bench

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
)

// kafkaTLS is the TLS listener of a single node.
type kafkaTLS struct {
	address      string
	cert, key    string // PEM files
	keyStore     string // both in one file, for Kafka
	clientConfig string // the properties file of Kafka's tools
}

func newKafkaTLS(b *testing.B) *kafkaTLS {
	address, err := ports.Reserve()
	harness.Must(b, err)
	dir := b.TempDir()
	l := &kafkaTLS{
		address:      address,
		keyStore:     filepath.Join(dir, "keystore.pem"),
		clientConfig: filepath.Join(dir, "client.properties"),
	}

	authority := harness.NewAuthority(b)
	l.cert, l.key = authority.Server("bench")
	cert, certErr := os.ReadFile(l.cert)
	key, keyErr := os.ReadFile(l.key)
	harness.Must(b, errors.Join(certErr, keyErr, os.WriteFile(l.keyStore, append(key, cert...), 0o600)))

	config := fmt.Appendf(nil, "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location=%s\n", authority.CA)
	harness.Must(b, os.WriteFile(l.clientConfig, config, 0o600))
	return l
}

func (l *kafkaTLS) triviumFlags() []string {
	return []string{"--kafka-tls-listen", l.address, "--tls-cert", l.cert, "--tls-key", l.key}
}

// kafkaListener is a harness.KafkaConfig.Listener.
func (l *kafkaTLS) kafkaListener(int) (listener string, properties []string) {
	return "SSL://" + l.address, []string{"ssl.keystore.type=PEM", "ssl.keystore.location=" + l.keyStore}
}
