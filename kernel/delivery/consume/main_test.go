package consume_test

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
)

func TestMain(m *testing.M) { brokertest.Main(m) }
