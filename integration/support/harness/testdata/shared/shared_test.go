package shared

import (
	"os"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Shared(m, new(harness.Addresses))) }

func TestWithoutTheHarness(*testing.T) {}
