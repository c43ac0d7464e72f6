package catalog

import (
	"encoding/json"

	"github.com/trivium-mq/trivium/kernel"
)

// restoresKey is the value that holds kernel.Restores as JSON.
const restoresKey = "restores"

// Restores returns the restores of the cluster. They do not change while it runs.
func (s *State) Restores() (list kernel.Restores) {
	if value, ok := s.Value(restoresKey); ok {
		_ = json.Unmarshal(value, &list) // AddRestore wrote it
	}
	return list
}

// AddRestore returns the op that records the restore of s. Times are Unix milliseconds.
func (s *State) AddRestore(taken, restored int64) Op {
	// numbers cannot fail
	value, _ := json.Marshal(append(s.Restores(), kernel.Restore{Taken: taken, Restored: restored, Revision: s.Revision()}))
	return PutValue{Key: restoresKey, Value: value}
}
