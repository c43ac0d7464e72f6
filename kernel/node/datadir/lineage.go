package datadir

import (
	"encoding/json"

	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// handoverKey is the key of the catalog value that holds a handover as JSON.
const handoverKey = "handover"

// handover records that a cluster came from an earlier one by planned switches alone. Like any promotion, such a switch
// changes the cluster ID and counts as a recovery, but it loses nothing.
type handover struct {
	Cluster  string `json:"cluster"` // the record says nothing about a cluster with another ID, such as a restored one
	Origin   string `json:"origin"`
	Switches uint64 `json:"switches"`
}

// Lineage returns the ID and the number of recoveries that a cluster would have without its latest planned switches.
// The result changes only if the cluster may have lost writes.
func Lineage(state *catalog.State, cluster string) (origin string, recoveries uint64) {
	last := lastHandover(state, cluster)
	return last.Origin, state.LastRecovery().Count - last.Switches
}

func lastHandover(state *catalog.State, cluster string) handover {
	var last handover
	if value, ok := state.Value(handoverKey); ok && json.Unmarshal(value, &last) == nil && last.Cluster == cluster {
		return last
	}
	return handover{Cluster: cluster, Origin: cluster}
}

// recordHandover returns the op with which a new cluster keeps the Lineage of its former one. The same command must add
// one recovery.
func recordHandover(state *catalog.State, from, to string) catalog.Op {
	next := lastHandover(state, from)
	next.Cluster = to
	next.Switches++

	value, _ := json.Marshal(next) // strings and a number
	return catalog.PutValue{Key: handoverKey, Value: value}
}
