package wiretest

import (
	"testing"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// InBothVersions runs a test in MQTT 3.1.1 and then in MQTT 5. The broker encodes, limits and refuses differently in the
// two, so every test that is not about a feature of one version should use it.
func InBothVersions(t *testing.T, test func(t *testing.T, version byte)) {
	t.Run("3.1.1", func(t *testing.T) { test(t, wire.V311) })
	t.Run("5", func(t *testing.T) { test(t, wire.V5) })
}
