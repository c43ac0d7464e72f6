package catalog

import "encoding/json"

// ObjectLocationKey is the key of the catalog value that names the bucket and prefix of the cluster's remote segments.
// It is absent before the first upload.
const ObjectLocationKey = "object_location"

// formerClustersKey is the key of the catalog value that holds the result of FormerClusters as JSON.
const formerClustersKey = "former_clusters"

// FormerClusters returns the IDs that the cluster had before its promotions and forced recoveries, oldest first. Remote
// segments lie under them until they have been copied. The caller owns the slice.
func (s *State) FormerClusters() (ids []string) {
	if value, ok := s.Value(formerClustersKey); ok {
		_ = json.Unmarshal(value, &ids) // SetFormerClusters wrote it
	}
	return ids
}

// SetFormerClusters returns the op that replaces the result of FormerClusters.
func SetFormerClusters(ids []string) Op {
	op := PutValue{Key: formerClustersKey}
	if len(ids) > 0 {
		op.Value, _ = json.Marshal(ids) // marshaling strings cannot fail
	}
	return op
}
