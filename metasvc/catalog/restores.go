package catalog

import (
	"encoding/json"

	"github.com/trivium-mq/trivium/kernel"
)

// restoresKey is the key of the catalog value that holds kernel.Restores as JSON.
const restoresKey = "restores"

// Restores returns the cluster's history of restores from a backup. The list does not change while the cluster runs.
func (s *State) Restores() (list kernel.Restores) {
	if value, ok := s.Value(restoresKey); ok {
		_ = json.Unmarshal(value, &list) // AddRestore wrote it
	}
	return list
}

// AddRestore returns the op that records the restore of s. Times are Unix milliseconds.
func (s *State) AddRestore(taken, restored int64) Op {
	// Marshaling numbers cannot fail.
	value, _ := json.Marshal(append(s.Restores(), kernel.Restore{Taken: taken, Restored: restored, Revision: s.Revision()}))
	return PutValue{Key: restoresKey, Value: value}
}
