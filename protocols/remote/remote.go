// Package remote connects shovels to other brokers, as a client: AMQP 0-9-1 with amqp091-go, MQTT 5
// with paho.golang, MQTT 3.1.1 with the packets of paho.mqtt.golang, and Kafka with franz-go. It converts messages as the adapters do.
// It also calls webhooks.
package remote

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel/delivery/shovel"
)

const (
	// openTimeout limits connecting, logging in and subscribing.
	openTimeout = 30 * time.Second
	// closeTimeout limits an orderly close, which sends the last acknowledgements.
	closeTimeout = time.Second
	// subscriptionExpiry is how long another broker keeps a subscription for a shovel that is away.
	subscriptionExpiry = 7 * 24 * time.Hour
)

// Dialer implements shovel.Dialer. The zero value is ready to use.
type Dialer struct{}

// OpenSource implements shovel.Dialer.
func (Dialer) OpenSource(ctx context.Context, spec *shovel.Spec, uri string, from shovel.Resume) (shovel.Source, error) {
	u, err := shovel.ParseURI(uri)
	if err != nil {
		return nil, err
	}

	timeout := openTimeout
	if from.Alone {
		timeout += lostConsumerWait
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	switch spec.Source.Protocol {
	case shovel.MQTT:
		return openMQTT(ctx, spec, u, openMQTTSource, openMQTT3Source)
	case shovel.Kafka:
		return openKafkaSource(ctx, spec, u, from.Position)
	}
	return openAMQPSource(ctx, spec, u, from)
}

// OpenTarget implements shovel.Dialer.
func (Dialer) OpenTarget(ctx context.Context, spec *shovel.Spec, uri string) (shovel.Target, error) {
	u, err := shovel.ParseURI(uri)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	switch spec.Target.Protocol {
	case shovel.MQTT:
		return openMQTT(ctx, spec, u, openMQTTTarget, openMQTT3Target)
	case shovel.Kafka:
		return openKafkaTarget(ctx, spec, u)
	case shovel.HTTP:
		return openWebhook(spec.Webhook, u)
	}
	return openAMQPTarget(ctx, spec, u)
}

// clientName identifies a shovel at another broker. It has at most 23 characters, all of which
// every MQTT server must accept.
func clientName(spec *shovel.Spec, role string) string { return "shovel" + role + spec.SubscriberID() }

// hostPort returns the address of a URI.
func hostPort(u *url.URL, plainPort, tlsPort string) string {
	switch {
	case u.Port() != "":
		return u.Host
	case usesTLS(u):
		return net.JoinHostPort(u.Hostname(), tlsPort)
	}
	return net.JoinHostPort(u.Hostname(), plainPort)
}

func usesTLS(u *url.URL) bool { return strings.HasSuffix(u.Scheme, "s") }

// givenServerName returns the name under which a URI asks to verify every server, or "".
func givenServerName(u *url.URL) string {
	if name := u.Query().Get("server_name_indication"); name != "disable" {
		return name
	}
	return ""
}

// tlsConfig returns the TLS configuration of a URI, or nil for a plain connection. The query
// parameters are those of RabbitMQ's URI specification. Unlike there, the server is verified by default.
func tlsConfig(u *url.URL) (*tls.Config, error) {
	if !usesTLS(u) {
		return nil, nil
	}

	query := u.Query()
	config := &tls.Config{
		MinVersion: tls.VersionTLS12, ServerName: cmp.Or(givenServerName(u), u.Hostname()), InsecureSkipVerify: query.Get("verify") == "verify_none",
	}

	if file := query.Get("cacertfile"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("cacertfile: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, errors.New("cacertfile contains no certificate")
		}
	}

	if file := query.Get("certfile"); file != "" {
		pair, err := tls.LoadX509KeyPair(file, query.Get("keyfile"))
		if err != nil {
			return nil, fmt.Errorf("certfile and keyfile: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}
