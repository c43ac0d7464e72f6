package shovel

import (
	"encoding/json"

	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// StopRemote returns the ops that stop the running shovels which connect to other brokers, and those
// shovels. A restored cluster needs them, because the original may still be running.
func StopRemote(state *catalog.State) (ops []catalog.Op, stopped []*Spec) {
	state.Values(topology.ShovelPrefix, func(key string, value []byte) {
		spec, ok := decodeSpec(value)
		if !ok || !spec.Remote() || spec.Stopped || spec.Result != nil {
			return
		}
		spec.Stopped = true
		value, _ = json.Marshal(spec) // it was decoded from JSON
		ops = append(ops, catalog.PutValue{Key: key, Value: value})
		stopped = append(stopped, spec)
	})
	return ops, stopped
}
