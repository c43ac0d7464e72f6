package own

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestBinary(t *testing.T) { harness.Binary(t) }
