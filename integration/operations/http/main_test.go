// Package http drives the HTTP API of the real binary as scripts written for
// RabbitMQ's do.
package http

import (
	"os"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var shared harness.Addresses

func TestMain(m *testing.M) { os.Exit(harness.Shared(m, &shared)) }

type object = map[string]any
