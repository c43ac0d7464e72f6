package mqtt

import (
	"context"
	"errors"
	"net"
	"os"
	"testing"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/protocols/mqtt"
)

// inProcess runs a node with an MQTT listener inside the test's own process and
// ends it with the test. Only for tests that need limits the binary has no
// setting for, or that look at the node's heap; all others use the binary.
func inProcess(t testing.TB, limits mqtt.Limits) harness.Addresses {
	t.Helper()
	log := zerolog.New(os.Stderr).Level(zerolog.WarnLevel)
	b, err := broker.Open(t.Context(), broker.Config{DataDir: t.TempDir(), Logger: log, Version: "test"})
	must(t, err)
	must(t, b.WaitReady(t.Context()))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(errors.Join(err, b.Close(context.Background())))
	}
	server, served := mqtt.NewServer(mqtt.Config{Broker: b, Logger: log, Limits: limits}), make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
		defer cancel()
		if err := errors.Join(server.Shutdown(ctx), <-served, b.Close(ctx)); err != nil {
			t.Errorf("shut down node: %v", err)
		}
	})
	return harness.Addresses{MQTT: l.Addr().String()}
}
